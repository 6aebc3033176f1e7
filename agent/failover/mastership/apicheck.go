package mastership

import (
	"context"
	"fmt"
	"time"
)

// apiCheck asks this master's API whether it works. A question stays open for as long as the API may fail, so
// that one which is only slow gets to answer. The watch of disk and virtual IP does not wait for that.
type apiCheck struct {
	s      *Supervisor
	answer chan error // nil = no question is open
	cancel context.CancelFunc
	asked  time.Time
}

// result returns the answer to the open question or to a new one, or that there is none yet.
func (c *apiCheck) result(ctx context.Context) error {
	if c.answer == nil {
		limit := max(c.s.cluster.Config.Candidate.ControlPlane.API.Grace, 2*watchInterval)
		ctx, cancel := context.WithTimeout(ctx, limit)
		answer := make(chan error, 1)
		go func() { answer <- c.s.host.API.Healthy(ctx) }()
		c.answer, c.cancel, c.asked = answer, cancel, time.Now()
	}
	select {
	case err := <-c.answer:
		c.cancel()
		c.answer = nil
		return err
	case <-time.After(watchInterval):
		return fmt.Errorf("it has not answered for %v", time.Since(c.asked).Round(time.Second))
	}
}

// end calls the open question off.
func (c *apiCheck) end() {
	if c.answer != nil {
		c.cancel()
		<-c.answer
		c.answer = nil
	}
}
