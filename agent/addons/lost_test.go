package addons_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestPodsLeaveFailedDisk: the kubelet still renews its lease. The next master removes the taint.
func TestPodsLeaveFailedDisk(t *testing.T) {
	run(t, testcluster.PodHosts, func(t *testing.T, w *testcluster.World) {
		k := testcluster.StartWithPods(w)
		n1, m4 := w.Host("n1"), w.Host("m4")
		n1.MustOrder(api.Order{Verb: api.VerbPause})
		m4.FailDisk(syscall.EIO)
		time.Sleep(time.Minute)
		if done := k.Done(); done != "" {
			t.Errorf("in a pause: %s", done)
		}
		n1.MustOrder(api.Order{Verb: api.VerbResume})
		const evacuated = "taint m4 true, delete m4"
		w.Until(time.Minute, evacuated, func() bool { return k.Done() == evacuated })
		n1.ListsOnly(api.CodeDiskFailed)
		if _, err := n1.Order(api.Order{Verb: api.VerbLost, To: "m4"}); err == nil || !strings.Contains(err.Error(), "cut the power of m4") {
			t.Errorf("relevo lost: %v", err)
		}
		n1.MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.Follows("n1", 2)
		m4.FailDisk(nil)
		w.Until(time.Minute, "the taint goes", func() bool { return k.Done() == evacuated+", taint m4 false" })
	})
}
