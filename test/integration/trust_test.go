package integration

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/test/testcluster"
)

// TestCertificates: certificates are renewed before they end, on hosts with and without a vote. A
// cluster that was off for longer than they last comes back.
func TestCertificates(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		w.Enrolled(4)
		w.Until(time.Minute, "the servers keep the CA's key, and nobody else does", func() bool {
			return w.Host("n2").HasCA() && !w.Host("v3").HasCA() && !w.Host("m4").HasCA()
		})
		for _, h := range w.Hosts {
			h.Crash()
		}
		time.Sleep(400 * testcluster.Day)
		for _, h := range w.Hosts {
			if ends := certificateEnd(h); time.Now().Before(ends) {
				t.Fatalf("the certificate of %s is good until %s: this proves nothing", h.Name, ends)
			}
			h.Boot()
		}
		w.Until(2*time.Minute, "all have certificates that last", func() bool {
			for _, h := range w.Hosts {
				if h.Identity().Ends().Before(time.Now().Add(360*testcluster.Day)) || certificateEnd(h).Before(time.Now().Add(360*testcluster.Day)) {
					return false
				}
			}
			return true
		})
		w.Until(2*time.Minute, "there is a master again", func() bool { return w.Master() != "" })
	})
}

// certificateEnd returns when the certificate on the disk of h ends.
func certificateEnd(h *testcluster.Host) time.Time {
	id, err := peer.Load(h.Config.Peer.PKIDir)
	if err != nil {
		h.World.T.Fatal(err)
	}
	return id.Ends()
}

// TestGossipKeyRotation: the gossip key is changed while a master serves and one member is away. No
// member is lost from gossip. Tokens can be withdrawn in the same way.
func TestGossipKeyRotation(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ v4+", func(t *testing.T, w *testcluster.World) {
		n1, away := w.Host("n1"), w.Voteless()
		w.Steady("n1", 1)
		w.Enrolled(4)
		old, err := peer.ReadGossipKeys(n1.Config.Gossip.KeyFile)
		if err != nil {
			t.Fatal(err)
		}
		away.Crash()
		w.Missed(away.Name)
		tok := w.Token("n1", api.TokenSpec{})
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "tokens"}); err != nil {
			t.Error(err)
		}
		away.JoinRefused("revoked", tok, "v5", "n1")
		if _, err := w.Host(n1.Arbiter()).Order(api.Order{Verb: api.VerbRotate, To: "gossip-key"}); err != nil {
			t.Fatal(err)
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "gossip-key"}); err == nil || !strings.Contains(err.Error(), "already") {
			t.Errorf("a second rotation: %v", err)
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbRotate, To: "socks"}); err == nil {
			t.Error("it rotates what does not exist")
		}
		w.Until(3*time.Minute, "the key is changed", func() bool {
			for _, h := range w.Hosts {
				if h == away {
					continue
				}
				for _, m := range h.Members() {
					if m.Node != away.Name && m.Status != gossip.Alive {
						t.Errorf("%s sees %s %s", h.Name, m.Node, m.Status)
					}
				}
				keys, err := peer.ReadGossipKeys(h.Config.Gossip.KeyFile)
				if err != nil || len(keys) != 1 || bytes.Equal(keys[0], old[0]) {
					return false
				}
			}
			return true
		})
		r, err := n1.Ask().Rotation(t.Context())
		if err != nil || r.GossipKey.Stage != 0 || strings.Join(r.Away, " ") != away.Name {
			t.Errorf("%+v, %v", r, err)
		}
		time.Sleep(time.Minute) // gossip goes on with the new key
		away.Boot()
		w.Until(3*time.Minute, "the member that was away is back", func() bool {
			for _, h := range w.Hosts {
				for _, m := range h.Members() {
					if m.Status != gossip.Alive {
						return false
					}
				}
				if len(h.Members()) != 4 {
					return false
				}
			}
			return true
		})
		if w.Master() != "n1" || n1.Term() != 1 {
			t.Error("the master was changed by it")
		}
	})
}

// TestRosterOnDisk: a damaged roster is refused at the start with an error.
func TestRosterOnDisk(t *testing.T) {
	dir := t.TempDir()
	for text, ok := range map[string]bool{
		`{"roll":{"version":1,"members":[]}}`: true, `{`: false, `{"roll":{"version":0,"members":[{"node":"n1"}]}}`: false,
		`{"roll":7}`: false, strings.Repeat(" ", trust.MaxRoster+1): false,
	} {
		if err := os.WriteFile(filepath.Join(dir, "trust.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, id := testcluster.FoundCluster(t)
		d := cluster.New(testcluster.NewConfig(t, &testcluster.Host{Name: "m1", IP: "10.0.0.1", Dir: dir}, nil), "", nil, slog.New(slog.DiscardHandler))
		d.Identity = id
		a := trust.New(d, nil, &audit.Auditor{}, &timeline.Log{})
		if err := a.ReadRoster(); (err == nil) != ok {
			t.Errorf("%.60s: %v", text, err)
		}
	}
}

// TestEnrolledAtOnce: hosts that started before there was an arbiter have the CA's key soon after their vote.
// An arbiter without it cannot sign an access, or the certificate of a page.
func TestEnrolledAtOnce(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Until(time.Minute, "all vote", func() bool { return len(w.Hosts[0].Voters()) == 3 })
		time.Sleep(time.Second)
		for _, h := range w.Hosts {
			if isCandidate := h.Config.Candidate != nil; h.HasCA() != isCandidate {
				t.Errorf("%s has the CA's key: %v", h.Name, h.HasCA())
			}
		}
	})
}
