package leasefile

import (
	"relevo.dev/relevo/agent/lease"
)

// Clock reads CLOCK_BOOTTIME.
type Clock func() lease.Time
