package addons_test

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/test/testcluster"
)

// wakeUps returns how often the loop of that name has waited and gone on, in all agents of this process.
func wakeUps(loop string) (n int64) {
	size, _ := runtime.BlockProfile(nil)
	records := make([]runtime.BlockProfileRecord, 2*size)
	size, _ = runtime.BlockProfile(records)
	for _, r := range records[:size] {
		for frames, more := runtime.CallersFrames(r.Stack()), true; more; {
			var f runtime.Frame
			if f, more = frames.Next(); strings.HasSuffix(f.Function, ")."+loop) {
				n += r.Count
			}
		}
	}
	return n
}

// TestUnusedFeaturesSleep: the loop of a feature does not wake while the feature is unused, and does when a person
// begins to use it. The test runs alone, since the profile is that of the whole process.
func TestUnusedFeaturesSleep(t *testing.T) {
	runtime.SetBlockProfileRate(1)
	defer runtime.SetBlockProfileRate(0)
	runSerial(t, "v1", func(t *testing.T, w *testcluster.World) {
		w.Start()
		w.Enrolled(1)
		h := w.Hosts[0]
		reload := func(change func(*config.Config)) func() {
			return func() {
				cfg := *h.Config
				change(&cfg)
				h.Agent.Cluster.Live.Store(&cfg)
			}
		}
		time.Sleep(time.Minute) // the work of the start
		for _, feature := range []struct {
			loops map[string]int64 // the most wake-ups in five minutes
			use   func()
		}{
			{map[string]int64{"balance": 0}, reload(func(c *config.Config) { c.Kubernetes.LoadBalancer = true })},
			{map[string]int64{"writeConditions": 0}, reload(func(c *config.Config) { c.Kubernetes.Conditions = true })},
			{map[string]int64{"syncImports": 0}, reload(func(c *config.Config) { c.Domains.Import = "default" })},
			{map[string]int64{"followKubernetes": 0}, reload(func(c *config.Config) { c.Kubernetes.API.URL = "https://10.0.0.100:6443" })},
			// Gossip tells followMembers of each round of joining, and a lone host has one in ten seconds.
			{map[string]int64{"saveBookOnChange": 0, "callDomains": 0, "refreshViewOnChange": 0, "followMembers": 45}, func() { inviteDomain(h, "") }},
			{map[string]int64{"saveOnChange": 0, "pollStatus": 0, "runElection": 90}, func() {
				h.MustOrder(api.Order{Verb: api.VerbNotifyAdd, Notify: &api.NotifySpec{URL: "http://10.0.0.200/"}})
			}},
		} {
			before := map[string]int64{}
			for loop := range feature.loops {
				before[loop] = wakeUps(loop)
			}
			time.Sleep(5 * time.Minute)
			for loop, most := range feature.loops {
				n := wakeUps(loop) - before[loop]
				if before[loop] += n; n > most {
					t.Errorf("%s woke %d times in five minutes without work", loop, n)
				}
			}
			feature.use()
			for loop := range feature.loops {
				w.Until(time.Minute, loop+" wakes", func() bool { return wakeUps(loop) > before[loop] })
			}
		}
	})
}
