package wait

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestMutex would never end with a sync.Mutex.
func TestMutex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		begin := time.Now()
		m.Lock()
		time.AfterFunc(time.Minute, m.Unlock)
		if m.TryLock() {
			t.Fatal("TryLock has locked a locked mutex")
		}
		m.Lock()
		if waited := time.Since(begin); waited != time.Minute {
			t.Errorf("Lock returned after %v, want the minute for which the mutex was held", waited)
		}
		m.Unlock()
		if !m.TryLock() {
			t.Error("TryLock has not locked an unlocked mutex")
		}
	})
}
