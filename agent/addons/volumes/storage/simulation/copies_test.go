package simulation

import (
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// readingSteps run while nothing changes, and write nothing.
var readingSteps = []string{steps.Look, steps.Attest, steps.Verify}

func TestShortIntervalOutlastsTheMaster(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.must("app copy notes --every 15s")
		o.endTerm()
		o.beginTerm(o.machine("n3"))
		before := o.steps[steps.Keep]
		for range 12 {
			o.write()
			o.pass(5 * time.Second)
		}
		all, _ := o.states()
		if copies := o.steps[steps.Keep] - before; copies < 4 || all[0].CopyInterval != 15 {
			o.violate("the first minute had %d copies, and the interval is %v s", copies, all[0].CopyInterval)
		}
		if stored := o.record().CopyInterval; stored != time.Minute {
			o.violate("older releases refuse a record with %v", stored)
		}
	})
}

func TestDamagedCopyOfIdleDataIsRepaired(t *testing.T) {
	scenario(t, func(o *operator) {
		if err := os.WriteFile(o.machine("n2").path("data/photo"), []byte("sound"), 0o600); err != nil {
			t.Fatal(err)
		}
		o.must("app copy notes --every 1d")
		photo := func() string { return o.machine("n3").glob("copies/*/data/photo")[0] }
		info, err := os.Stat(photo())
		if err != nil || os.WriteFile(photo(), []byte("wrong"), 0) != nil || os.Chtimes(photo(), time.Time{}, info.ModTime()) != nil {
			t.Fatal("the copy was not damaged")
		}
		o.endTerm() // The next master looks after a minute, and verifies the shares of two days.
		o.beginTerm(o.machine("n1"))
		o.pass(2 * time.Minute)
		content, _ := os.ReadFile(photo())
		if all, _ := o.states(); string(content) != "sound" || !strings.Contains(strings.Join(all[0].Warnings, ""), "data/photo") {
			o.violate("the copy has %q, and the warnings are %q", content, all[0].Warnings)
		}
	})
}
