package lease

import "time"

// DrainLimit is how long a stopped master waits for a standby to have everything.
const DrainLimit = 15 * time.Second

// HandOverLimit bounds an orderly stop; TimeoutStopSec= of the unit is longer than
// that of the default lease.
func HandOverLimit(ttl time.Duration) time.Duration { return 6 * Timings{ttl}.Patience() }
