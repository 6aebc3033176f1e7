package testcluster

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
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

// Keyed waits until the servers that run have the CA's key. It fails if a member has it.
func (w *World) Keyed() {
	w.T.Helper()
	w.Until(time.Minute, "the servers keep the CA's key, and no other host", func() bool {
		return !slices.ContainsFunc(w.Hosts, func(h *Host) bool {
			return h.Agent != nil && h.HasCA() != (h.Identity().Rank() == peer.Server)
		})
	})
}

// Undisturbed fails the test if the master has changed, or its control plane was stopped.
func (w *World) Undisturbed() {
	w.T.Helper()
	if n1 := w.Host("n1"); w.Master() != "n1" || n1.Term() != 1 || len(n1.State().History) != 1 {
		w.T.Errorf("the master has changed: %s in term %d", w.Master(), n1.Term())
	}
	for _, l := range w.Story() {
		if strings.Contains(l, "has stopped its control plane") {
			w.T.Errorf("the control plane was stopped: %s", l)
		}
	}
}

// Missed waits until no other host has name alive in its gossip.
func (w *World) Missed(name string) {
	w.T.Helper()
	w.Until(time.Minute, name+" is missed", func() bool {
		return !slices.ContainsFunc(w.Hosts, func(h *Host) bool {
			if h.Agent == nil || h.Name == name {
				return false
			}
			return h.Hears(name)
		})
	})
}

// Sees waits until all hosts see a member in a role.
func (w *World) Sees(node string, role api.Role) {
	w.T.Helper()
	w.Until(2*time.Minute, "all see "+node+" as a "+string(role), func() bool {
		for _, h := range w.Hosts {
			if h.Agent == nil {
				continue
			}
			ms, err := h.Ask().Members(w.T.Context())
			if err != nil || !slices.ContainsFunc(ms.Members, func(m api.Member) bool {
				return m.Node == node && m.Role == role && m.Status == string(gossip.Alive) && (role != api.RoleGuest || !m.Voter && !m.Candidate && m.Copy == "")
			}) {
				return false
			}
		}
		return true
	})
}

// Token creates a token on a host, as a person does there.
func (w *World) Token(on string, spec api.TokenSpec) peer.Token {
	w.T.Helper()
	var d api.Done
	w.Until(time.Minute, "a token is made", func() bool { // the arbiter may be changing
		var err error
		d, err = w.Host(on).Order(api.Order{Verb: api.VerbTokenCreate, Token: &spec})
		return err == nil
	})
	t, err := peer.ParseToken(d.Token)
	if err != nil {
		w.T.Fatal(err)
	}
	return t
}

// Wipe removes all that the host knows of a cluster.
func (h *Host) Wipe() {
	if err := os.RemoveAll(h.Dir); err != nil {
		h.World.T.Fatal(err)
	}
}

// Join asks the members at to let h in under the name node, as the command does.
func (h *Host) Join(t peer.Token, node string, at ...string) (*peer.Joined, error) {
	var addrs []string
	for _, name := range at {
		addrs = append(addrs, h.World.Host(name).IP+":7947")
	}
	return peer.Join(h.World.T.Context(), peer.JoinConfig{Token: t, Node: node, Addresses: addrs, Dir: h.Config.Peer.PKIDir, Gossip: h.Config.Gossip.KeyFile, Dial: h.World.Net.Dialer(h.IP)})
}

// JoinAndBoot joins and boots.
func (h *Host) JoinAndBoot(t peer.Token, at ...string) {
	h.World.T.Helper()
	in, err := h.Join(t, h.Name, at...)
	if err == nil {
		_, err = in.Install(h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile)
	}
	if err != nil {
		h.World.T.Fatalf("%s joins: %v", h.Name, err)
	}
	h.Boot()
}

// JoinRefused fails the test unless h is refused for the reason code.
func (h *Host) JoinRefused(code string, t peer.Token, node string, at ...string) {
	h.World.T.Helper()
	_, err := h.Join(t, node, at...)
	var bad *peer.JoinError
	if !errors.As(err, &bad) || bad.Code != code {
		h.World.T.Errorf("%s joins as %s: %v, want %s", h.Name, node, err, code)
	}
}

// FoundCluster makes the certificates of another cluster.
func FoundCluster(t *testing.T) (dir string, id *peer.Identity) {
	dir = t.TempDir()
	id, err := peer.Init(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "home", "m1")
	if err != nil {
		t.Fatal(err)
	}
	return dir, id
}

// InitCluster founds another cluster on h, as `relevo init` does.
func (h *Host) InitCluster(cluster string) {
	h.World.T.Helper()
	_, err := peer.Init(h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile, cluster, h.Name)
	if err == nil {
		err = os.WriteFile(filepath.Join(h.Dir, "bootstrap"), nil, 0o600)
	}
	if err != nil {
		h.World.T.Fatal(err)
	}
	h.Config.Cluster = cluster
}

// AcceptInvitation makes h a member of the cluster of by.
func (h *Host) AcceptInvitation(by *Host) {
	h.World.T.Helper()
	text, err := peer.Invite(by.Config.Peer.PKIDir, by.Config.Gossip.KeyFile, h.Name, h.Rank())
	if err == nil {
		_, err = peer.Accept(text, h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile)
	}
	if err != nil {
		h.World.T.Fatal(err)
	}
	h.Config.Cluster = by.Config.Cluster
}

// Day is cheap in fake time while no agent runs.
const Day = 24 * time.Hour

// Enrolled waits until the roster of every running host has n members.
func (w *World) Enrolled(n int) {
	w.T.Helper()
	w.Until(2*time.Minute, fmt.Sprintf("%d members are enrolled, and all know", n), func() bool {
		for _, h := range w.Hosts {
			if h.Agent != nil && len(h.Roster().Members) != n {
				return false
			}
		}
		return true
	})
}

// Order carries out what ann types on h.
func (h *Host) Order(o api.Order) (api.Done, error) {
	o.By = "ann"
	return h.Ask().Do(h.World.T.Context(), o)
}

// Voteless waits until three of four hosts vote, and returns the other.
func (w *World) Voteless() *Host {
	w.T.Helper()
	w.Until(time.Minute, "three vote", func() bool { return len(w.Hosts[0].Voters()) == 3 })
	for _, h := range w.Hosts {
		if !w.Hosts[0].IsVoter(h.Name) {
			return h
		}
	}
	w.T.Fatal("all vote")
	return nil
}

// Reaches calls another host over a new connection, and returns why it is refused.
func (h *Host) Reaches(other *Host) error {
	h.Port().DropNode(other.Name)
	synctest.Wait() // a call of the agent that has just ended may put a closed connection back into the pool
	return h.Port().PostJSON(h.World.T.Context(), other.Name, membership.PathDeclaration, cluster.Empty{}, &membership.Declaration{})
}

// HasCA reports whether the CA's key is on the disk of h.
func (h *Host) HasCA() bool { return peer.HasAuthority(h.Config.Peer.PKIDir) }

// AccessClient creates an access on the host at, and returns a client that uses it from a host that is no
// member. It asks the host to.
func AccessClient(t *testing.T, w *World, at string, r api.AccessRequest, to string) *api.Client {
	t.Helper()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	r.PublicKey = pub
	made, err := w.Host(at).Ask().AccessCreate(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	file := &peer.Context{Cluster: made.Cluster, Name: r.Name, Role: string(r.Role), Expires: made.Access.Expires, Addresses: made.Addresses, CA: made.CA, Cert: made.Certificate, Key: der}
	text, err := file.Text()
	if err != nil {
		t.Fatal(err)
	}
	c, err := peer.ParseContext(text)
	if err != nil {
		t.Fatal(err)
	}
	c.Addresses = []string{net.JoinHostPort(w.Host(to).IP, "7947")}
	c.Via = w.Net.Dialer("10.99.0.77")
	cl := api.NewRemoteClient("the cluster", c.Dial)
	t.Cleanup(cl.Close)
	return cl
}

// Authorities returns fingerprints of CAs from the trust directory of h: those that it trusts, those whose
// keys it has, and the one that signed its certificate.
func (h *Host) Authorities() (cas, keys []string, by string) {
	h.World.T.Helper()
	id, err := peer.Load(h.Config.Peer.PKIDir)
	if err != nil {
		h.World.T.Fatalf("%s: %v", h.Name, err)
	}
	keys, err = peer.Authorities(h.Config.Peer.PKIDir)
	if err != nil {
		h.World.T.Fatalf("%s: %v", h.Name, err)
	}
	return id.Believes(), keys, id.IssuedBy()
}

// RotateCA orders a change of the CA, and waits until an arbiter has taken the order.
func (w *World) RotateCA(o api.Order) (d api.Done) {
	w.T.Helper()
	o.Verb, o.To = api.VerbRotate, "ca"
	w.Until(time.Minute, "the CA begins to be changed", func() bool {
		var err error
		if d, err = w.Hosts[0].Order(o); err != nil && !strings.Contains(err.Error(), "try again") {
			w.T.Fatal(err)
		}
		return err == nil
	})
	w.Tell("the CA: %s", d.Text)
	return d
}

// OneCA waits until hosts trust one CA alone, which is not the former, and have a certificate and keys by no
// other.
func (w *World) OneCA(former string, hosts ...*Host) {
	w.T.Helper()
	w.Until(3*time.Minute, "the CA is changed", func() bool {
		// The agents are asked first: reading the files checks signatures, and this runs thousands of times.
		if slices.ContainsFunc(hosts, func(h *Host) bool {
			return len(h.Identity().Believes()) != 1 || h.Identity().IssuedBy() == former
		}) {
			return false
		}
		for _, h := range hosts {
			cas, keys, by := h.Authorities()
			if len(cas) != 1 || cas[0] == former || by != cas[0] || slices.Contains(keys, former) || h.Identity().IssuedBy() != by {
				return false
			}
			if (h.Identity().Rank() == peer.Server) != (len(keys) == 1) {
				return false
			}
		}
		return true
	})
}

const Months = 242 * 24 * time.Hour

// VerifyAndRehearse has a standby verify its copy and rehearse a takeover, as a person orders it on another
// host.
func VerifyAndRehearse(t *testing.T, from *Host, node string) {
	t.Helper()
	d, err := from.Ask().Do(t.Context(), api.Order{Verb: api.VerbVerify, To: node, By: "root"})
	if err != nil || len(d.Verified) != 1 || !d.Verified[0].Equal || !strings.Contains(d.Text, "equal to the master") {
		t.Errorf("verify: %+v, %v", d, err)
	}
	d, err = from.Ask().Do(t.Context(), api.Order{Verb: api.VerbRehearse, To: node, By: "root"})
	if err != nil || len(d.Rehearsed) != 1 || !d.Rehearsed[0].OK || d.Rehearsed[0].ReadySeconds != 2 {
		t.Errorf("rehearse: %+v, %v", d, err)
	}
}

func (h *Host) MustOrder(o api.Order) api.Done {
	h.World.T.Helper()
	d, err := h.Order(o)
	if err != nil {
		h.World.T.Fatalf("%s on %s: %v", o.Verb, h.Name, err)
	}
	return d
}

func (h *Host) RefusesOrder(o api.Order, why string) {
	h.World.T.Helper()
	if _, err := h.Order(o); err == nil || !strings.Contains(err.Error(), why) {
		h.World.T.Errorf("%s on %s: %v, want %q", o.Verb, h.Name, err, why)
	}
}
