package agent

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
)

// TestWholeCertificates: certificates are renewed before they end, on hosts with and without a vote. A
// cluster that was off for longer than they last comes back.
func TestWholeCertificates(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		w.ready("n1", 1)
		w.enrolled(4)
		w.until(time.Minute, "the voters keep the CA's key, and nobody else does", func() bool {
			return w.host("n2").hasCA() && w.host("v3").hasCA() && !w.host("m4").hasCA()
		})
		for _, h := range w.hosts {
			h.crash()
		}
		time.Sleep(400 * day)
		for _, h := range w.hosts {
			if ends := h.certificateEnd(); time.Now().Before(ends) {
				t.Fatalf("the certificate of %s is good until %s: this proves nothing", h.name, ends)
			}
			h.boot()
		}
		w.until(2*time.Minute, "all have certificates that last", func() bool {
			for _, h := range w.hosts {
				if h.identity().Ends().Before(time.Now().Add(360*day)) || h.certificateEnd().Before(time.Now().Add(360*day)) {
					return false
				}
			}
			return true
		})
		w.until(2*time.Minute, "there is a master again", func() bool { return w.master() != "" })
	})
}

// certificateEnd returns when the certificate on the disk of h ends.
func (h *testHost) certificateEnd() time.Time {
	id, err := peer.Load(h.cfg.Peer.PKIDir)
	if err != nil {
		h.w.t.Fatal(err)
	}
	return id.Ends()
}

// TestWholeGossipKeyRotation: the gossip key is changed while a master serves and one member is away. No
// member is lost from gossip. Tokens can be withdrawn in the same way.
func TestWholeGossipKeyRotation(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1, away := w.host("n1"), w.voteless()
		w.steady("n1", 1)
		w.enrolled(4)
		old, err := peer.ReadGossipKeys(n1.cfg.Gossip.KeyFile)
		if err != nil {
			t.Fatal(err)
		}
		away.crash()
		w.missed(away.name)
		tok := w.token("n1", api.TokenSpec{})
		if _, err := n1.order(api.Order{Verb: api.VerbRotate, To: "tokens"}); err != nil {
			t.Error(err)
		}
		away.joinRefused("revoked", tok, "v5", "n1")
		if _, err := w.host(n1.arbiter()).order(api.Order{Verb: api.VerbRotate, To: "gossip-key"}); err != nil {
			t.Fatal(err)
		}
		if _, err := n1.order(api.Order{Verb: api.VerbRotate, To: "gossip-key"}); err == nil || !strings.Contains(err.Error(), "already") {
			t.Errorf("a second rotation: %v", err)
		}
		if _, err := n1.order(api.Order{Verb: api.VerbRotate, To: "socks"}); err == nil {
			t.Error("it rotates what does not exist")
		}
		w.until(3*time.Minute, "the key is changed", func() bool {
			for _, h := range w.hosts {
				if h == away {
					continue
				}
				for _, m := range h.members() {
					if m.Node != away.name && m.Status != gossip.Alive {
						t.Errorf("%s sees %s %s", h.name, m.Node, m.Status)
					}
				}
				keys, err := peer.ReadGossipKeys(h.cfg.Gossip.KeyFile)
				if err != nil || len(keys) != 1 || bytes.Equal(keys[0], old[0]) {
					return false
				}
			}
			return true
		})
		r, err := n1.ask().Rotation(t.Context())
		if err != nil || r.GossipKey.Stage != 0 || strings.Join(r.Away, " ") != away.name {
			t.Errorf("%+v, %v", r, err)
		}
		time.Sleep(time.Minute) // gossip goes on with the new key
		away.boot()
		w.until(3*time.Minute, "the member that was away is back", func() bool {
			for _, h := range w.hosts {
				for _, m := range h.members() {
					if m.Status != gossip.Alive {
						return false
					}
				}
				if len(h.members()) != 4 {
					return false
				}
			}
			return true
		})
		if w.master() != "n1" || n1.term() != 1 {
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
		_, id := foundCluster(t)
		d := cluster.New(testConfig(t, &testHost{name: "m1", ip: "10.0.0.1", dir: dir}, nil), "", nil, slog.New(slog.DiscardHandler))
		d.Identity = id
		a := trust.New(d, nil, &audit.Auditor{}, &timeline.Log{})
		if err := a.ReadRoster(); (err == nil) != ok {
			t.Errorf("%.60s: %v", text, err)
		}
	}
}

// TestWholeEnrolledAtOnce: hosts that started before there was an arbiter have the CA's key soon after their vote.
// An arbiter without it cannot sign an access, or the certificate of a page.
func TestWholeEnrolledAtOnce(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.hosts[0].adopt(100)
		w.start()
		w.until(time.Minute, "all vote", func() bool { return len(w.hosts[0].voters()) == 3 })
		time.Sleep(time.Second)
		for _, h := range w.hosts {
			if !h.hasCA() {
				t.Errorf("%s votes without the CA's key", h.name)
			}
		}
	})
}
