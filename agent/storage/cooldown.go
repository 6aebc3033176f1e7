package storage

import (
	"time"

	"relevo.dev/relevo/agent/storage/plan"
)

// diskShare limits the frequent copies of all records together to one part in so many of a host's time.
const diskShare = 5

// cooldown returns how long the next frequent copy has to wait to spare the disks of the record's two hosts. It is not
// positive if the copy may begin.
func (c *Controller) cooldown(record *plan.Record) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Until(later(c.cooldownUntil[record.Primary.Host], c.cooldownUntil[record.CopyTarget.Host]))
}

// startCooldown accounts for a transfer that has just ended. It delays the next one on both hosts, so that copies take
// at most 1/diskShare of their time.
func (c *Controller) startCooldown(record *plan.Record, began time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, host := range []string{record.Primary.Host, record.CopyTarget.Host} {
		// Book diskShare times the transfer's duration, after any time that other transfers have booked.
		c.cooldownUntil[host] = later(c.cooldownUntil[host], began).Add(diskShare * time.Since(began))
	}
}
