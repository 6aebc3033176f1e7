package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership"
)

// keyed waits until n hosts have the CA's key.
func (w *world) keyed(n int) {
	w.t.Helper()
	w.until(time.Minute, "the voters keep the CA's key", func() bool {
		have := 0
		for _, h := range w.hosts {
			if h.hasCA() {
				have++
			}
		}
		return have == n
	})
}

// undisturbed fails the test if the master has changed, or its control plane was stopped.
func (w *world) undisturbed() {
	w.t.Helper()
	if n1 := w.host("n1"); w.master() != "n1" || n1.term() != 1 || len(n1.state().History) != 1 {
		w.t.Errorf("the master has changed: %s in term %d", w.master(), n1.term())
	}
	for _, l := range w.story() {
		if strings.Contains(l, "has stopped its control plane") {
			w.t.Errorf("the control plane was stopped: %s", l)
		}
	}
}

// missed waits until no other host has name alive in its gossip.
func (w *world) missed(name string) {
	w.t.Helper()
	w.until(time.Minute, name+" is missed", func() bool {
		return !slices.ContainsFunc(w.hosts, func(h *testHost) bool {
			if h.agent == nil || h.name == name {
				return false
			}
			return h.hears(name)
		})
	})
}

// sees waits until all hosts see a member in a role.
func (w *world) sees(node string, role api.Role) {
	w.t.Helper()
	w.until(2*time.Minute, "all see "+node+" as a "+string(role), func() bool {
		for _, h := range w.hosts {
			if h.agent == nil {
				continue
			}
			ms, err := h.ask().Members(w.t.Context())
			if err != nil || !slices.ContainsFunc(ms.Members, func(m api.Member) bool {
				return m.Node == node && m.Role == role && m.Status == string(gossip.Alive) && (role != api.RoleGuest || !m.Voter && !m.Candidate && m.Copy == "")
			}) {
				return false
			}
		}
		return true
	})
}

// token creates a token on a host, as a person does there.
func (w *world) token(on string, spec api.TokenSpec) peer.Token {
	w.t.Helper()
	var d api.Done
	w.until(time.Minute, "a token is made", func() bool { // the arbiter may be changing
		var err error
		d, err = w.host(on).order(api.Order{Verb: api.VerbTokenCreate, Token: &spec})
		return err == nil
	})
	t, err := peer.ParseToken(d.Token)
	if err != nil {
		w.t.Fatal(err)
	}
	return t
}

// wipe removes all that the host knows of a cluster.
func (h *testHost) wipe() {
	if err := os.RemoveAll(h.dir); err != nil {
		h.w.t.Fatal(err)
	}
}

// join asks the members at to let h in under the name node, as the command does.
func (h *testHost) join(t peer.Token, node string, at ...string) (*peer.Joined, error) {
	var addrs []string
	for _, name := range at {
		addrs = append(addrs, h.w.host(name).ip+":7947")
	}
	return peer.Join(h.w.t.Context(), peer.JoinConfig{Token: t, Node: node, Addresses: addrs, Dir: h.cfg.Peer.PKIDir, Gossip: h.cfg.Gossip.KeyFile, Dial: h.w.net.Dialer(h.ip)})
}

// joinAndBoot joins and boots.
func (h *testHost) joinAndBoot(t peer.Token, at ...string) {
	h.w.t.Helper()
	in, err := h.join(t, h.name, at...)
	if err == nil {
		_, err = in.Install(h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile)
	}
	if err != nil {
		h.w.t.Fatalf("%s joins: %v", h.name, err)
	}
	h.boot()
}

// joinRefused fails the test unless h is refused for the reason code.
func (h *testHost) joinRefused(code string, t peer.Token, node string, at ...string) {
	h.w.t.Helper()
	_, err := h.join(t, node, at...)
	var bad *peer.JoinError
	if !errors.As(err, &bad) || bad.Code != code {
		h.w.t.Errorf("%s joins as %s: %v, want %s", h.name, node, err, code)
	}
}

// foundCluster makes the certificates of another cluster.
func foundCluster(t *testing.T) (dir string, id *peer.Identity) {
	dir = t.TempDir()
	id, err := peer.Init(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "home", "m1")
	if err != nil {
		t.Fatal(err)
	}
	return dir, id
}

// initCluster founds another cluster on h, as `relevo init` does.
func (h *testHost) initCluster(cluster string) {
	h.w.t.Helper()
	_, err := peer.Init(h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile, cluster, h.name)
	if err == nil {
		err = os.WriteFile(filepath.Join(h.dir, "bootstrap"), nil, 0o600)
	}
	if err != nil {
		h.w.t.Fatal(err)
	}
	h.cfg.Cluster = cluster
}

// acceptInvitation makes h a member of the cluster of by.
func (h *testHost) acceptInvitation(by *testHost) {
	h.w.t.Helper()
	text, err := peer.Invite(by.cfg.Peer.PKIDir, by.cfg.Gossip.KeyFile, h.name)
	if err == nil {
		_, err = peer.Accept(text, h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile)
	}
	if err != nil {
		h.w.t.Fatal(err)
	}
	h.cfg.Cluster = by.cfg.Cluster
}

// day is cheap in fake time while no agent runs.
const day = 24 * time.Hour

// enrolled waits until the roster of every running host has n members.
func (w *world) enrolled(n int) {
	w.t.Helper()
	w.until(2*time.Minute, fmt.Sprintf("%d members are enrolled, and all know", n), func() bool {
		for _, h := range w.hosts {
			if h.agent != nil && len(h.roster().Members) != n {
				return false
			}
		}
		return true
	})
}

// order carries out what ann types on h.
func (h *testHost) order(o api.Order) (api.Done, error) {
	o.By = "ann"
	return h.ask().Do(h.w.t.Context(), o)
}

// voteless waits until three of four hosts vote, and returns the other.
func (w *world) voteless() *testHost {
	w.t.Helper()
	w.until(time.Minute, "three vote", func() bool { return len(w.hosts[0].voters()) == 3 })
	for _, h := range w.hosts {
		if !w.hosts[0].isVoter(h.name) {
			return h
		}
	}
	w.t.Fatal("all vote")
	return nil
}

// reaches calls another host over a new connection, and returns why it is refused.
func (h *testHost) reaches(other *testHost) error {
	h.port().DropNode(other.name)
	synctest.Wait() // a call of the agent that has just ended may put a closed connection back into the pool
	return h.port().PostJSON(h.w.t.Context(), other.name, membership.PathDeclaration, cluster.Empty{}, &membership.Declaration{})
}

// hasCA reports whether the CA's key is on the disk of h.
func (h *testHost) hasCA() bool { return peer.HasAuthority(h.cfg.Peer.PKIDir) }
