package membership

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathWho is the route by which a member learns which machine uses its name.
const PathWho = "/v1/who"

// A duplicate is another machine with the name and the keys of this host: somebody copied an SD card.
// The lease is safe from duplicates, because lease.Arbiter knows the machine that holds it. But votes
// are counted by name. So before an agent votes, it asks the other members whether another machine
// has its name, and waits until that machine is gone. If the two machines reached different members at
// first, an agent may find the duplicate later: then it ends, and asks again when it starts. Only a
// master goes on.

type (
	// WhoRequest asks which machine uses the caller's name.
	WhoRequest struct{}
	// WhoReply holds what the gossip pool knows about that machine.
	WhoReply struct {
		Alive   bool   `json:"alive"`
		Address string `json:"address,omitempty"`
		Machine string `json:"machine,omitempty"` // see Manager.MachineTag
	}
)

func (m *Manager) handleWho(_ context.Context, from string, _ WhoRequest) (WhoReply, error) {
	known, ok := m.cluster.Member(from)
	if !ok || known.Status != gossip.Alive {
		return WhoReply{}, nil
	}
	return WhoReply{true, known.Addr, known.Tags[cluster.TagMachine]}, nil
}

const (
	duplicateInterval = 10 * time.Second // between two searches for a duplicate
	// answerLimit limits the wait for the answers of several members. Hosts that are off never answer.
	answerLimit = time.Second
)

// AwaitNoDuplicate returns as soon as no other machine uses this host's name.
func (m *Manager) AwaitNoDuplicate(ctx context.Context) error {
	for logged := false; ; {
		addr := m.FindDuplicate(ctx)
		if addr == "" {
			return nil
		}
		if !logged {
			m.log.Error("another machine with the name and the keys of this host is a member: this host waits until that machine is gone. If its SD card was copied, give one of the two another name, with an invitation of its own",
				"node", m.node, "other", addr)
			logged = true
		}
		m.notify.Status(fmt.Sprintf("waiting: another machine called %s is a member, at %s", m.node, addr))
		if !wait.For(ctx, duplicateInterval) {
			return ctx.Err()
		}
	}
}

// FindDuplicate returns the address of another machine with this host's name, "" if there is none. It
// asks the hosts that were members before, and the first usable answer counts. A reported duplicate
// has to show the certificate: members only know it from gossip, and a thief of the gossip key could
// keep every starting host out.
func (m *Manager) FindDuplicate(ctx context.Context) string {
	known := m.cluster.Pool.Known()
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	type answer struct {
		usable bool
		addr   string // of the duplicate; "" = there is none
	}
	answers := make(chan answer, len(known))
	asked := 0
	for _, node := range known {
		if node == m.node {
			continue
		}
		asked++
		go func() { // ends with ctx; the channel has room for all answers
			var r WhoReply
			err := m.cluster.Port.PostJSON(ctx, node, PathWho, WhoRequest{}, &r)
			a := answer{usable: err == nil && !m.cluster.Port.Guest(node)}
			if r.Alive && r.Machine != "" && r.Machine != m.cluster.MachineTag() {
				a.addr = r.Address
			}
			answers <- a
		}()
	}
	for range asked {
		a := <-answers
		if !a.usable {
			continue
		}
		if a.addr == "" {
			return ""
		}
		if m.isDuplicate(a.addr) {
			return a.addr
		}
	}
	return ""
}

// checkDuplicate returns an error, which ends the agent, if gossip shows a duplicate of this host. When
// the agent starts again, it waits in AwaitNoDuplicate. A master goes on.
func (m *Manager) checkDuplicate() error {
	at, ok := m.cluster.Pool.Rival()
	if !ok || m.host != nil && m.cluster.Phase() >= lease.Promoting {
		return nil
	}
	addr, _, err := net.SplitHostPort(at)
	if err != nil || !m.isDuplicate(addr) {
		return nil
	}
	return fmt.Errorf("another machine called %s is at %s: this agent ends, and asks the other members about that machine before it votes again", m.node, at)
}

// isDuplicate reports whether the host at an IP address shows a certificate with this host's name. A
// thief of the gossip key can claim the name, but has no such certificate.
func (m *Manager) isDuplicate(ip string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	err := m.cluster.Port.Meet(ctx, net.JoinHostPort(ip, strconv.Itoa(m.cluster.Config.Peer.Port)), m.node)
	if err != nil {
		m.cluster.WarnOnce("a machine at "+ip+" is said to have the name of this host, but did not prove it with a certificate", err)
	}
	return err == nil
}
