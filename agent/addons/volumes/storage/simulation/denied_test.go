package simulation

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestTermBeginsWithDenial(t *testing.T) {
	for _, code := range []int{http.StatusUnauthorized, http.StatusForbidden} {
		volumeScenario(t, func(o *operator) {
			deniedStart := func() {
				o.denies = code
				o.failOver()
				o.pass(20 * time.Second)
				if problems := o.service.Problems(); len(problems) > 0 {
					o.violate("a short denial is reported: %+v", problems)
				}
				o.denies = 0
				o.pass(time.Minute)
			}
			deniedStart()
			o.reports(api.CodeVolumeUnprotected, "protect")
			o.protectWithFailover()
			deniedStart()
			o.set(o.machine("n2"), poweredOff)
			o.pass(2 * time.Minute)
			if o.record().Primary.Host != "n3" {
				o.violate("after a %d it does not fail over", code)
			}
		})
	}
}

func TestLastingDenialIsReported(t *testing.T) {
	for _, newTerm := range []bool{true, false} {
		autoScenario(t, func(o *operator) {
			o.denies = http.StatusForbidden
			if newTerm {
				o.failOver()
			}
			o.pass(2 * time.Minute)
			o.problem(api.CodeVolumeDenied)
			o.denies = 0
			o.pass(2 * time.Minute)
			o.runs(1, "n2")
		})
	}
}
