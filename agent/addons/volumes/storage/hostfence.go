package storage

import (
	"context"
	"errors"
	"fmt"
)

// This file has what the controller knows of the fences of whole hosts. Package hostfence keeps them.

// ErrFencePending is the state of a host whose fence nobody has reported on.
var ErrFencePending = errors.New("it is refused, or not set up yet; `sudo relevo workloads protect --all --fence --dry-run` tells why")

// Context ends when this host stops being the master.
func (c *Controller) Context() context.Context { return c.ctx }

// SetHostFence notes why a host would not be fenced after its loss; nil = it would.
func (c *Controller) SetHostFence(host string, err error) {
	wasReady := c.CheckHostFence(host) == nil
	c.hostFences.Store(host, err)
	if wasReady != (err == nil) {
		c.wakeGuards()
	}
}

// CheckHostFence returns nil if a host would be fenced after its loss, or else why not.
func (c *Controller) CheckHostFence(host string) error {
	state, _ := c.hostFences.LoadOrStore(host, ErrFencePending)
	if err, failed := state.(error); failed {
		return fmt.Errorf("%s has no fence: %w", host, err)
	}
	return nil
}
