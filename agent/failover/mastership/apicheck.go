package mastership

import (
	"context"
	"fmt"
	"time"
)

// apiCheck checks the health of this master's API. A request stays open for as long as the API may fail, so that
// an API that is only slow gets to answer. The checks of the disk and the virtual IP do not wait for the request.
type apiCheck struct {
	supervisor *Supervisor
	answer     chan error // nil = no request is open
	cancel     context.CancelFunc
	startedAt  time.Time
}

// poll starts a health request unless one is open, and waits up to watchInterval for its result. A request that is
// still unanswered then counts as an error, and stays open for the next call.
func (c *apiCheck) poll(ctx context.Context) error {
	if c.answer == nil {
		limit := max(c.supervisor.cluster.Config.Candidate.ControlPlane.API.Grace, 2*watchInterval)
		ctx, cancel := context.WithTimeout(ctx, limit)
		answer := make(chan error, 1)
		go func() { answer <- c.supervisor.host.API.Healthy(ctx) }()
		c.answer = answer
		c.cancel = cancel
		c.startedAt = time.Now()
	}
	select {
	case err := <-c.answer:
		c.cancel()
		c.answer = nil
		return err
	case <-time.After(watchInterval):
		return fmt.Errorf("it has not answered for %v", time.Since(c.startedAt).Round(time.Second))
	}
}

// abort cancels the open request, if there is one, and waits until it has ended.
func (c *apiCheck) abort() {
	if c.answer != nil {
		c.cancel()
		<-c.answer
		c.answer = nil
	}
}
