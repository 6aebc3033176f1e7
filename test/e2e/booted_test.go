//go:build e2e && booted

package e2e

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// bootedTTL is the lease of clusters with a board. An emulated board on a busy machine answers later than a real one.
const bootedTTL = 20 * time.Second

// TestBootedARMv6 sets up the smallest Pi as one without a screen, and asks it what a person would.
func TestBootedARMv6(t *testing.T) {
	deb := debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{})}
	hs, err := c.lab.AddHosts(t.Context(), "n1")
	ok(t, err)
	n1 := &node{hs[0]}
	ok(t, n1.Boot(within(t, 2*time.Minute)))
	ok(t, c.installDeb(within(t, 5*time.Minute), n1, deb))
	_, err = n1.Run(within(t, 5*time.Minute), "relevo", "init", "--yes", "--cluster", "home")
	ok(t, err)

	b := newBoard(t, c.lab, hosts.ARMv6, "armv6l", "relevo_"+version+"_armel.deb", "relevo-web_"+version+"_all.deb")
	token := b.joinByCard(c, n1)
	c.waitMembers(2, n1)
	t.Logf("relevo status:\n%s", b.sh("relevo status || [ $? = 3 ]"))
	checkBoardDoctor(t, b)
	checkBoardHealth(t, b, n1)
	b.checkUnits()

	// This Debian is armel. The page goes with the package of armhf, and with that of armel in its place.
	b.sh("apt-get install -y -q --no-install-recommends /root/relevo-web_*.deb; apt-get install -y -q --no-install-recommends /root/relevo_*_armel.deb")
	if got := b.sh(`dpkg-query -W -f '${Architecture} ${Status}, ' relevo:armel relevo-web; systemctl is-active relevo`); got != "armel install ok installed, all install ok installed, active" {
		t.Errorf("with the package of armel: %q", got)
	}
	c.waitMembers(2, n1)

	ok(t, b.PowerCut(stepContext(t)))
	b.checkCard(token)
}

// checkBoardDoctor checks that the doctor finds the board's network and units in order, and notices its clock.
func checkBoardDoctor(t *testing.T, b *board) {
	t.Helper()
	want := map[string]string{"ports": api.FindingOK, "MTU": api.FindingOK, "versions": api.FindingOK,
		"mDNS": api.FindingOK, "machine-id": api.FindingOK, "state": api.FindingOK, "relevo.service": api.FindingOK,
		"unit files": api.FindingOK, "clocks": api.FindingWarning}
	var found []api.Finding
	// The announcement by mDNS takes a while after the start.
	ok(t, hosts.Until(within(t, boardStep), "the doctor's findings", func(ctx context.Context) error {
		found = nil
		if err := b.ask(ctx, &found, "doctor"); err != nil {
			return err
		}
		for check, result := range want {
			if !slices.ContainsFunc(found, func(f api.Finding) bool { return f.Check == check && f.Result == result }) {
				return fmt.Errorf("%s is not %s: %+v", check, result, found)
			}
		}
		return nil
	}))
	for _, f := range found {
		t.Logf("%-8s %-14s %s", f.Result, f.Check, f.What)
	}
}

// checkBoardHealth checks that the board reads its own model and memory, and that another member gets them, too.
func checkBoardHealth(t *testing.T, b *board, other *node) {
	t.Helper()
	for on, ask := range map[string]func(context.Context, *api.Health) error{
		b.Name:     func(ctx context.Context, h *api.Health) error { return b.ask(ctx, h, "health") },
		other.Name: func(ctx context.Context, h *api.Health) error { return other.ask(ctx, h, "health") },
	} {
		var h api.Health
		var own api.NodeHealth
		ok(t, hosts.Until(within(t, boardStep), "the board's health on "+on, func(ctx context.Context) error {
			if err := ask(ctx, &h); err != nil {
				return err
			}
			i := slices.IndexFunc(h.Nodes, func(n api.NodeHealth) bool { return n.Node == b.Name && n.Report != nil })
			if i < 0 {
				return fmt.Errorf("it has %+v", h.Nodes)
			}
			own = h.Nodes[i]
			return nil
		}))
		r := own.Report
		memory, _ := r.MemoryTotal.Get()
		cpus, _ := r.CPUs.Get()
		if !strings.HasPrefix(r.Board.Model, "Raspberry Pi Model B") || r.Board.Container != "" || cpus != 1 || memory < 256<<20 || memory > 512<<20 {
			t.Errorf("on %s the board is %+v with %v cores and %v bytes, want a Pi 1 with one core and up to 512 MB", on, r.Board, cpus, memory)
		}
	}
}

// TestBootedARMv7 lets a board decide two failovers, and cuts its power between them.
func TestBootedARMv7(t *testing.T) {
	_, err := armhfDeb() // before the lease runs, because compiling takes all cores
	ok(t, err)
	c := newCluster(t, options{small: true, ttl: bootedTTL})
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	client := &node{c.lab.Host("n4")}

	b := newBoard(t, c.lab, hosts.ARMv7, "armv7l")
	token := b.joinByCard(c, n1)
	// The board gets the vote of n3.
	_, err = n3.Run(within(t, 5*time.Minute), "relevo", "leave")
	ok(t, err)
	ok(t, n3.PowerCut(stepContext(t)))
	c.nodes = c.nodes[:2]

	c.failOverByBoard(b, client, n1, n2, 1, false)
	b.checkUnits()
	checkBoardMemory(t, b)

	// The master has only the board's vote and its own now, so the old master comes back first.
	ok(t, n1.Boot(within(t, 2*time.Minute)))
	c.waitReady(boardStep, n2.Name, 2)
	checkBoardPowerCut(t, b, token)
	ok(t, c.lab.Heal(stepContext(t)))

	c.failOverByBoard(b, client, n2, n1, 2, true)
	b.checkUnits()
	checkBoardMemory(t, b)
}

// checkBoardMemory checks what the ARMv6 program has locked as a voter, after it has decided a failover.
func checkBoardMemory(t *testing.T, b *board) {
	t.Helper()
	m := readAgentMemory(t, b.sh)
	t.Logf("the agent on the board, in MB: %+v", m)
	const kernelPage = 0.005 // a 32-bit ARM kernel maps one page of its own, which cannot be locked
	if m.locked == 0 || m.locked > 40 || m.unlocked > kernelPage {
		t.Errorf("the voter has locked %.1f MB, and %.3f MB can be paged out; want at most 40, and none", m.locked, m.unlocked)
	}
}

// failOverByBoard cuts the power of the master of a term under writes. The only other voters are the standby and
// the board, so the standby needs the board's vote. To show that, a board that is late stays out of reach until
// the standby says that it has no quorum.
func (c *cluster) failOverByBoard(b *board, client, master, standby *node, term uint64, late bool) {
	t := c.t
	t.Helper()
	c.waitVoters(standby, "n1", "n2", b.Name)
	c.waitReady(boardStep, master.Name, term)
	b.waitStatus("that a failover is possible", func(s api.Status) bool { return s.Term == term && s.Failover.Possible })
	// The pace leaves the emulator some of the processor.
	w := c.startWriterWith(master.Name, 20*time.Millisecond, c.configMapCreator(hosts.VIP, client))
	w.waitFor(t, 100, boardStep)

	if late {
		ok(t, b.Isolate(stepContext(t)))
	}
	cut := c.powerOff(master)
	if late {
		ok(t, hosts.Until(within(t, boardStep), standby.Name+" to have no quorum", func(ctx context.Context) error {
			s, err := standby.status(ctx)
			if err == nil && (s.Quorum.HaveQuorum || s.Quorum.Online != 1 || s.Term != term) {
				err = fmt.Errorf("it has %+v in term %d", s.Quorum, s.Term)
			}
			return err
		}))
		ok(t, c.lab.Heal(stepContext(t)))
	}
	c.waitMaster(boardStep, standby.Name, term+1)
	w.waitFor(t, 50, boardStep)
	w.end()
	checkLoss(t, c.check(w, client), cut)
	checkHistory(t, standby, standby.Name, master.Name, term+1)
	b.waitStatus("that two of three voters have a new master", func(s api.Status) bool {
		q := s.Quorum
		return s.Master != nil && s.Master.Node == standby.Name && s.Term == term+1 && q.Voters == 3 && q.Online == 2 && q.HaveQuorum
	})
}

// waitVoters waits until a host sees these voters alive, and no others. The names are sorted.
func (c *cluster) waitVoters(on *node, want ...string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, boardStep), fmt.Sprint("the voters ", want), func(ctx context.Context) error {
		var m api.Members
		if err := on.ask(ctx, &m, "members"); err != nil {
			return err
		}
		voters := slices.DeleteFunc(slices.Clone(m.Members), func(x api.Member) bool { return !x.Voter })
		if !slices.EqualFunc(voters, want, func(x api.Member, name string) bool { return x.Node == name && x.Status == "alive" }) {
			return fmt.Errorf("the members are %+v", m.Members)
		}
		return nil
	}))
}

// checkBoardPowerCut cuts the board's power, and checks that it has lost what nobody synced, but neither its
// identity nor its vote. It leaves the board on and isolated, so that all it knows has come from its card.
func checkBoardPowerCut(t *testing.T, b *board, token string) {
	t.Helper()
	const identity = "find /etc/relevo -type f | sort | xargs sha256sum"
	keys := b.sh(identity)
	before := b.waitStatus("who it is", func(api.Status) bool { return true })
	voted := b.raftTerm()
	b.sh("echo kept >/root/synced; sync /root/synced /root; echo lost >/root/unsynced")

	ok(t, b.PowerCut(stepContext(t)))
	b.checkCard(token)
	ok(t, b.Isolate(stepContext(t)))
	ok(t, b.Boot(within(t, boardStep)))

	if got := b.sh("cat /root/synced; cat /root/unsynced || true"); got != "kept" {
		t.Fatalf("the control files have %q after the power cut, want only the synced one", got)
	}
	if got := b.sh(identity); got != keys {
		t.Errorf("/etc/relevo before the power cut:\n%s\nand after it:\n%s", keys, got)
	}
	after := b.waitStatus("who it is", func(api.Status) bool { return true })
	t.Logf("alone after the power cut: term %d (before: %d), raft's term %d (before: %d), %+v", after.Term, before.Term, b.raftTerm(), voted, after.Quorum)
	if after.Node != before.Node || after.ClusterID != before.ClusterID || after.Quorum.Voters != 3 || after.Quorum.HaveQuorum {
		t.Errorf("the board says %+v, want %s of %s, one of three voters and without a quorum", after, before.Node, before.ClusterID)
	}
	if after.Term < before.Term {
		t.Errorf("the term went back from %d to %d", before.Term, after.Term)
	}
	if now := b.raftTerm(); now < voted {
		t.Errorf("raft's term went back from %d to %d: the board could vote twice", voted, now)
	}
}

// raftTerm returns the newest election that the board has taken part in. No command shows it, so it is read from
// the ballot: a line with a checksum, then JSON.
func (b *board) raftTerm() uint64 {
	b.t.Helper()
	text := b.sh("find /var/lib/relevo -name ballot | xargs tail -n +2")
	var ballot struct{ Stable map[string][]byte }
	if err := json.Unmarshal([]byte(text), &ballot); err != nil || len(ballot.Stable["CurrentTerm"]) != 8 {
		b.t.Fatalf("the ballot %q has no term: %v", text, err)
	}
	return binary.LittleEndian.Uint64(ballot.Stable["CurrentTerm"])
}
