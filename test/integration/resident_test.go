package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/test/testcluster"
)

// findingOf returns the result of one check of `relevo doctor`, or the zero value.
func findingOf(h *testcluster.Host, check string) api.Finding {
	found := h.Doctor()
	if i := slices.IndexFunc(found, func(f api.Finding) bool { return f.Check == check }); i >= 0 {
		return found[i]
	}
	return api.Finding{}
}

// TestMemoryLock: candidates and voters lock their memory, others do not, and a host that may not goes on.
// A candidate takes back what the kernel has unmapped.
func TestMemoryLock(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		n1, n2, v3, v4 := w.Host("n1"), w.Host("n2"), w.Host("v3"), w.Host("v4")
		locks := func(h *testcluster.Host, l resident.Level) {
			t.Helper()
			w.Until(15*time.Minute, h.Name+" locks what it should", func() bool { return h.Memory.Level.Load() == int32(l) })
			if f := findingOf(h, "memory lock"); (f.Result == api.FindingOK) != (l != resident.Unlocked) {
				t.Errorf("doctor on %s says %+v", h.Name, f)
			}
		}
		n2.Memory.Refuses.Store(true)
		n1.Adopt(100)
		for _, h := range []*testcluster.Host{n1, n2, v3} {
			h.Boot()
		}
		w.Steady("n1", 1)
		v4.Boot()
		w.Host("m5").Boot()
		time.Sleep(time.Minute)
		locks(n1, resident.Whole)
		locks(v3, resident.Touched)
		locks(v4, resident.Unlocked)
		locks(w.Host("m5"), resident.Unlocked)
		if f := findingOf(n2, "memory lock"); f.Result != api.FindingWarning || !strings.Contains(f.Do, "CAP_IPC_LOCK") {
			t.Errorf("doctor on a host that cannot lock says %+v", f)
		}

		for range 2 {
			for _, h := range []*testcluster.Host{n1, n2, v3} {
				h.Memory.Eroded.Store(true)
			}
			w.Until(2*time.Minute, "n1 has its whole binary again", func() bool { return !n1.Memory.Eroded.Load() })
		}
		if !n2.Memory.Eroded.Load() || !v3.Memory.Eroded.Load() {
			t.Error("a voter, or a host that may not lock, has locked the whole binary")
		}

		w.Isolate(v3, true)
		locks(v4, resident.Touched)
		w.Isolate(v3, false)
		locks(v3, resident.Unlocked)
	})
}
