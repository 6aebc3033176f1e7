//go:build e2e

package e2e

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestDiskOrFirewallOfVoter has the faults with which a voter seems well until it is needed.
// In the end its cluster serves for a bug report on a hung disk.
func TestDiskOrFirewallOfVoter(t *testing.T) {
	o := onCards(options{small: true})
	s := share(t, o)
	for _, row := range []diskRow{
		{"APIPort", (*diskRound).blockAPIPort},
		{"ArbiterFirewall", (*diskRound).wallInArbiter},
		{"Full", (*diskRound).fillVoter},
		{"MasterFirewall", (*diskRound).wallInMaster},
	} {
		s.run(row.name, func(t *testing.T, c *cluster) {
			r := c.beginDiskRound(o, rand.New(rand.NewPCG(1, 0)))
			row.play(r)
			r.finish(listing{})
			t.Log(r.summary())
		})
	}
	s.run("Bugreport", bugreportOnHungMaster)
}

// dropNewConnections gives a host the default rules of ufw, and waits until all members name it.
func (r *diskRound) dropNewConnections(n *node) (undo func()) {
	ok(r.t, n.pipe(stepContext(r.t), strings.NewReader(`table inet wall {
	chain input {
		type filter hook input priority 0; policy drop;
		iif lo accept
		ct state established,related accept
		icmp type echo-request accept
		udp dport 5353 accept
	}
}
`), "nft", "-f", "-"))
	r.waitFirewallNamed(n)
	return func() { n.must(r.t, "nft delete table inet wall") }
}

func (r *diskRound) waitFirewallNamed(walled *node) {
	for _, n := range r.nodes {
		n.waitPrints(r.t, "relevo status -o json || true", walled.Name+" is on, but a firewall blocks new connections")
	}
}

func (r *diskRound) steadyArbiter() *node {
	s := r.master.waitUntil(r.t, "to see another arbiter", func(s api.Status) bool {
		return s.Failover.Possible && s.Quorum.Leader != r.master.Name
	})
	return r.node(s.Quorum.Leader)
}

// wallInArbiter restarts the master's agent, which then cannot connect to the arbiter. It has to keep its term.
func (r *diskRound) wallInArbiter() {
	arbiter := r.steadyArbiter()
	undo := r.dropNewConnections(arbiter)
	r.master.must(r.t, "systemctl restart relevo")
	r.checkSameTerm()
	r.waitFirewallNamed(arbiter)
	r.t.Log(r.master.must(r.t, "relevo status || true"))
	undo()
}

// blockAPIPort closes the standby's API port alone, with the verdicts of ufw and of firewalld.
func (r *diskRound) blockAPIPort() {
	standby := r.node(r.master.waitUntil(r.t, "to have a standby", func(s api.Status) bool { return s.Failover.Possible }).Failover.To)
	for _, verdict := range []string{"drop", "reject with icmpx admin-prohibited"} {
		rules := "table inet wall {\nchain input {\ntype filter hook input priority 0\ntcp dport 6443 " + verdict + "\n}\n}\n"
		ok(r.t, standby.pipe(stepContext(r.t), strings.NewReader(rules), "nft", "-f", "-"))
		r.master.waitPrints(r.t, "relevo status -o json || true", standby.Name+": a firewall blocks its port 6443")
		r.master.must(r.t, "! relevo switchover "+standby.Name)
		standby.must(r.t, "nft delete table inet wall")
		r.master.waitPrints(r.t, "relevo status -o json | grep -q firewall || echo open", "open")
	}
	r.checkSameTerm()
}

// wallInMaster locks new clients out of the API, so the standby has to take over.
func (r *diskRound) wallInMaster() {
	r.steadyArbiter()
	undo := r.dropNewConnections(r.master)
	r.waitTakeover()
	undo()
}

// fillVoter keeps the card of the host that only votes full, through restarts of agents and a failover. Without its
// reserved files, as after an upgrade on a full card, no failover may be forecast.
func (r *diskRound) fillVoter() {
	t := r.t
	voter := r.node("n3")
	const fill = "dd if=/dev/zero bs=4k >>/filling 2>/dev/null; sync -f /"
	voter.must(t, "fallocate -l $(($(df --output=avail -B1 / | tail -1) - 1000000)) /filling")
	voter.must(t, "systemd-run --unit filling sh -c 'while :; do "+fill+"; sleep 0.2; done'")
	voter.waitPrints(t, "dd if=/dev/zero of=/filling bs=4k count=1 oflag=append conv=notrunc 2>&1", "No space left")
	r.steadyArbiter().must(t, "systemctl restart relevo")
	r.steadyArbiter()
	voter.must(t, "systemctl restart relevo")
	r.steadyArbiter()
	r.failOver()

	voter.must(t, "mv /var/lib/relevo/raft/log.new /filling.spare")
	r.standby.waitUntil(t, "to say that n3 is too full for a failover", func(s api.Status) bool {
		return !s.Failover.Possible && slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Case == api.CaseFull })
	})
	t.Log(r.standby.must(t, "relevo status || true"))
	voter.must(t, "systemctl stop filling; rm /filling /filling.spare")
}
