package lease

import "time"

// DrainLimit is how long a master whose control plane has stopped waits for a standby to have all of its data.
const DrainLimit = 15 * time.Second

// HandOverLimit returns how long an agent that stops may take to hand its term over. For the default lease it is
// shorter than TimeoutStopSec= of the agent's unit.
func HandOverLimit(ttl time.Duration) time.Duration { return 6 * Timings{ttl}.Patience() }
