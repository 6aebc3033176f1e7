package storage

import (
	"time"

	"relevo.dev/relevo/agent/storage/plan"
)

// diskShare limits the frequent copies of all records together to one part in so many of a host's time.
const diskShare = 5

// rest returns how long the disks of a record are still left alone.
func (t *Term) rest(r *plan.Record) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Until(later(t.rested[r.On.Host], t.rested[r.Second.Host]))
}

// charge notes a transfer that has just ended.
func (t *Term) charge(r *plan.Record, began time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, host := range []string{r.On.Host, r.Second.Host} {
		t.rested[host] = later(t.rested[host], began).Add(diskShare * time.Since(began))
	}
}
