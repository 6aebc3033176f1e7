package integration

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/test/testcluster"
)

// believeLie has the arbiter act for an hour of lies in gossip, and returns the servers before and after. lie
// changes the members as gossip has them. It works below Serf, which refutes such lies by itself.
func believeLie(w *testcluster.World, lie func(arbiter string, ms []gossip.Member) []gossip.Member) (before, after string) {
	w.T.Helper()
	a := w.Host(w.Hosts[0].Arbiter())
	now := func() string {
		servers, err := a.Servers()
		if err != nil {
			w.T.Fatal(err)
		}
		return fmt.Sprint(servers)
	}
	before = now()
	ms := lie(a.Name, slices.Clone(a.Members()))
	since := func(string) time.Time { return time.Now().Add(-time.Hour) }
	for range 3 { // a new voter is a server without a vote first
		a.Agent.Membership.TendVoters(w.T.Context(), ms, since)
	}
	return before, now()
}

// liesAboutVoters say of a voter that it has left, does not want to vote or is lost, and of hosts that do not
// exist that they want to vote.
var liesAboutVoters = map[string]func(arbiter string, ms []gossip.Member) []gossip.Member{
	"goodbye": func(arbiter string, ms []gossip.Member) []gossip.Member {
		i := victim(arbiter, ms)
		ms[i].Status = gossip.Left
		return ms
	},
	"declaration": func(arbiter string, ms []gossip.Member) []gossip.Member {
		i := victim(arbiter, ms)
		ms[i].Tags = map[string]string{cluster.TagPeerPort: "7947"} // no TagVoter: it does not want to vote
		for _, name := range []string{"evil1", "evil2"} {
			ms = append(ms, gossip.Member{Node: name, Addr: "10.0.0.90", Port: 7946, Status: gossip.Alive, Tags: map[string]string{cluster.TagVoter: "1", cluster.TagPeerPort: "7947"}})
		}
		return ms
	},
	"absence": func(_ string, ms []gossip.Member) []gossip.Member {
		i := slices.IndexFunc(ms, func(m gossip.Member) bool { return m.Node == "n1" })
		ms[i].Status = gossip.Failed // for an hour, and another host is in reserve
		return ms
	},
}

// victim picks a voter that is neither master nor arbiter.
func victim(arbiter string, ms []gossip.Member) int {
	return slices.IndexFunc(ms, func(m gossip.Member) bool { return m.Node != "n1" && m.Node != arbiter })
}

// TestGossipLies: what gossip alone says changes no vote. TestGossipNegativeControls shows that this
// test can fail.
func TestGossipLies(t *testing.T) {
	for name, lie := range liesAboutVoters {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
				w.Enrolled(4)
				w.Voteless()
				if before, after := believeLie(w, lie); before != after {
					t.Errorf("the servers were %s, and are %s", before, after)
				}
			})
		})
	}
}

// TestGossipThief: a program with the gossip key and without a certificate changes nothing: not by
// wanting to vote, by saying that others have left, or by taking their names.
func TestGossipThief(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.Steady("n1", 1)
		w.Enrolled(3)
		voters := func() string {
			servers, err := n1.Servers()
			if err != nil {
				t.Fatal(err)
			}
			return fmt.Sprint(servers)
		}
		before := voters()
		keys, err := peer.ReadGossipKeys(n1.Config.Gossip.KeyFile)
		if err != nil {
			t.Fatal(err)
		}
		thief := func(name, ip string) (*gossip.Pool, func()) {
			p, err := gossip.New(gossip.Config{Node: name, BindAddr: ip, Port: 7946, Keys: keys, Log: slog.New(slog.DiscardHandler),
				Tags:      map[string]string{cluster.TagVoter: "1", cluster.TagCandidate: "1", cluster.TagPeerPort: "7947", cluster.TagTrust: "99999", cluster.TagTerm: "99"},
				Join:      func(context.Context) []string { return []string{n1.IP + ":7946", n2.IP + ":7946"} },
				Transport: func(ip string, port int) (memberlist.NodeAwareTransport, error) { return w.Net.NewGossip(ip, port) }})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error, 1)
			go func() { done <- p.Run(ctx) }()
			return p, func() { cancel(); <-done }
		}
		var evil []*gossip.Pool
		for i := range 2 {
			p, stop := thief(fmt.Sprintf("evil%d", i), fmt.Sprintf("10.0.0.%d", 90+i))
			defer stop()
			evil = append(evil, p)
		}
		w.Until(time.Minute, "the thieves are in the gossip", func() bool { return len(n1.Members()) == 5 })
		for range 20 {
			evil[0].Remove("n2")
			evil[0].Remove("v3")
			time.Sleep(2 * time.Second)
		}
		if !n1.Agent.Cluster.IsMemberAddr(n2.IP) || n1.Agent.Cluster.IsMemberAddr("10.0.0.90") {
			t.Error("a thief has a member's place at the port, or a member has none")
		}
		_, stop := thief("n2", "10.0.0.95")
		time.Sleep(2 * time.Minute)
		stop()
		time.Sleep(time.Minute)
		if now := voters(); now != before {
			t.Errorf("the servers were %s, and are %s", before, now)
		}
		if w.Master() != "n1" || n1.Term() != 1 {
			t.Errorf("the master is %s in term %d", w.Master(), n1.Term())
		}
		for _, h := range w.Hosts {
			select {
			case err := <-h.Done:
				t.Errorf("%s ended: %v", h.Name, err)
				h.Done <- nil
			default:
			}
		}
	})
}
