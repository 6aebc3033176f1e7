package mastership

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// noLeader is a quorum in which raft does not know the arbiter.
type noLeader struct{ quorumAPI }

func (noLeader) Leader() string { return "" }

// onlyNode is the one agent that answers a renewal.
type onlyNode struct {
	node  string
	reply RenewReply
	asked int
}

func (p *onlyNode) PostJSON(_ context.Context, node, path string, _, out any) error {
	p.asked++
	if node != p.node || path != PathRenew {
		return errors.New("connection refused")
	}
	*out.(*RenewReply) = p.reply
	return nil
}

// TestRenewalWithoutLeader: after a moment without a network raft does not know the arbiter. The last one
// renews the lease then, if it still is the arbiter.
func TestRenewalWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, test := range []struct {
			last  string
			reply RenewReply
			asked int
			acked bool
			why   string
		}{
			{"n2", RenewReply{OK: true}, 1, true, ""},
			{"n2", RenewReply{Why: "it is no longer the arbiter", StepDown: "x"}, 1, false, cluster.ErrNoArbiter.Error()},
			{"n3", RenewReply{OK: true}, 1, false, cluster.ErrNoArbiter.Error()},
			{"", RenewReply{OK: true}, 0, false, cluster.ErrNoArbiter.Error()},
		} {
			p := &onlyNode{node: "n2", reply: test.reply}
			cfg := testConfig(t, "n1")
			cfg.remoteArbiter = &cluster.ArbiterClient{Node: "n1", Quorum: noLeader{}, Peers: p, Seek: func(context.Context) string { return "" }}
			c := newController(cfg)
			c.connect(noLeader{}, p)
			c.restoreHolder(lease.Lease{}, false, lease.Fact{})
			c.runCtx, c.lastLeader = t.Context(), test.last
			c.sendRenewal(t.Context(), lease.SendRenewal{Term: 3})
			c.finishCalls()
			acked := false
			select {
			case e := <-c.events:
				acked = e == lease.Acked{Term: 3, SentAt: time.Minute}
			default:
			}
			if acked != test.acked || p.asked != test.asked || c.lastWarning != test.why {
				t.Errorf("%+v: acknowledged: %v, asked %d times, not renewed because %q", test, acked, p.asked, c.lastWarning)
			}
		}
	})
}
