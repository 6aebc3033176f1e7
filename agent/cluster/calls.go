package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/cluster/rpc"
)

// Empty is a message without content.
type Empty = rpc.None

// Calls that one component answers and others make.
const (
	PathSummary     = "/v1/summary"     // status
	PathCheck       = "/v1/check"       // readiness
	PathHistory     = "/v1/history"     // status
	PathMemberState = "/v1/trust/state" // trust
)

// askTimeout limits a call that a person or a loop waits for.
const askTimeout = 3 * time.Second

// ErrLost means that a member was not asked since gossip has lost it.
var ErrLost = errors.New("it is lost")

// Ask calls another member, and gives up after 3 seconds.
func (d *Directory) Ask(ctx context.Context, node, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return d.Port.PostJSON(ctx, node, path, in, out)
}

// AskVoter calls a member that gossips that it votes. It fails if the connection shows that the member
// is a guest, whose word counts for nothing: this host may not have heard so before the call.
func (d *Directory) AskVoter(ctx context.Context, node, path string, in, out any) error {
	err := d.Ask(ctx, node, path, in, out)
	if err == nil && d.Port.Guest(node) {
		return fmt.Errorf("%s is a guest, and cannot speak for the cluster", node)
	}
	return err
}

// Reach opens a TCP connection and closes it at once. It returns why that does not work.
func (d *Directory) Reach(ctx context.Context, addr string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c, err := d.Dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	c.Close()
	return nil
}
