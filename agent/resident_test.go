package agent

import (
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/resident"
)

// testMemory records how much of an agent is locked.
type testMemory struct {
	level   atomic.Int32
	refuses atomic.Bool
}

func (m *testMemory) Lock(l resident.Level) error {
	if m.refuses.Load() {
		return syscall.EPERM
	}
	m.level.Store(int32(l))
	return nil
}

// finding returns the result of one check of `relevo doctor`, or the zero value.
func (h *testHost) finding(check string) api.Finding {
	h.w.t.Helper()
	d, err := h.agent.status.Doctor(h.w.t.Context())
	if err != nil {
		h.w.t.Fatal(err)
	}
	if i := slices.IndexFunc(d.Findings, func(f api.Finding) bool { return f.Check == check }); i >= 0 {
		return d.Findings[i]
	}
	return api.Finding{}
}

// TestWholeMemoryLock: candidates and voters lock their memory, others do not, and a host that may not goes on.
func TestWholeMemoryLock(t *testing.T) {
	whole(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *world) {
		n1, n2, v3, v4 := w.host("n1"), w.host("n2"), w.host("v3"), w.host("v4")
		locks := func(h *testHost, l resident.Level) {
			t.Helper()
			w.until(15*time.Minute, h.name+" locks what it should", func() bool { return h.memory.level.Load() == int32(l) })
			if f := h.finding("memory lock"); (f.Result == api.FindingOK) != (l != resident.Unlocked) {
				t.Errorf("doctor on %s says %+v", h.name, f)
			}
		}
		n2.memory.refuses.Store(true)
		n1.adopt(100)
		for _, h := range []*testHost{n1, n2, v3} {
			h.boot()
		}
		w.steady("n1", 1)
		v4.boot()
		w.host("m5").boot()
		time.Sleep(time.Minute)
		locks(n1, resident.Whole)
		locks(v3, resident.Touched)
		locks(v4, resident.Unlocked)
		locks(w.host("m5"), resident.Unlocked)
		if f := n2.finding("memory lock"); f.Result != api.FindingWarning || !strings.Contains(f.Do, "CAP_IPC_LOCK") {
			t.Errorf("doctor on a host that cannot lock says %+v", f)
		}

		w.isolate(v3, true)
		locks(v4, resident.Touched)
		w.isolate(v3, false)
		locks(v3, resident.Unlocked)
	})
}
