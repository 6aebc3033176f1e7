package trust

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/sanitize"
)

// FuzzRoster: a roster that parses has consistent rules, and never leaves this host without a trusted CA.
// A fuzzer cannot make up certificates. So a certificate of one byte in the input stands for a real one: a
// CA, the next CA, or the next CA's key signed by the first.
func FuzzRoster(f *testing.F) {
	f.Add([]byte(`{"version":3,"members":[{"node":"n1","key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=","at":"2026-01-01T00:00:00Z"}],"removed":[{"node":"n2","at":"2026-01-01T00:00:00Z"}]}`))
	f.Add([]byte(`{"version":1,"members":null,"gossip":{"keys":["AAAA"],"stage":9}}`))
	for stage := range 4 {
		f.Add(fmt.Appendf(nil, `{"version":2,"members":[{"node":"n1","key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}],"ca":{"certs":["AA==","AQ=="],"cross":"Ag==","stage":%d,"renewed":["n1","n2"],"past":["Ag=="]}}`, stage))
		f.Add(fmt.Appendf(nil, `{"version":2,"members":null,"ca":{"certs":["AA=="],"stage":%d}}`, stage))
	}
	dir := f.TempDir()
	id, err := peer.Init(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "home", "m1")
	if err != nil {
		f.Fatal(err)
	}
	first, err := peer.LoadAuthority(filepath.Join(dir, "pki"))
	if err != nil {
		f.Fatal(err)
	}
	next, cross, err := peer.NextAuthority(filepath.Join(dir, "pki"), false)
	if err != nil {
		f.Fatal(err)
	}
	real := [][]byte{first.Certificate().Raw, next.Raw, cross.Raw}
	f.Fuzz(func(t *testing.T, b []byte) {
		var made cluster.Roster
		if json.Unmarshal(b, &made) == nil {
			put := func(der *[]byte) {
				if len(*der) == 1 {
					*der = real[int((*der)[0])%len(real)]
				}
			}
			for i := range made.CA.Certs {
				put(&made.CA.Certs[i])
			}
			for i := range made.CA.Past {
				put(&made.CA.Past[i])
			}
			put(&made.CA.Cross)
			if full, err := json.Marshal(made); err == nil {
				b = full
			}
		}
		r, err := parseRoster(b)
		if err != nil {
			return
		}
		for _, m := range r.Members {
			if !r.Has(m.Node, m.Key) || r.WasRemoved(m.Node) {
				t.Errorf("%+v", m)
			}
		}
		rules, err := r.Rules()
		if err != nil {
			return
		}
		if len(rules.CAs) != len(r.CA.Certs) || (r.CA.Stage > 0) != (rules.Former != nil) || len(rules.CAs) > 2 {
			t.Errorf("%d CAs of %d, former %v in stage %d", len(rules.CAs), len(r.CA.Certs), rules.Former != nil, r.CA.Stage)
		}
		for _, n := range r.Trust().AwaitingNewCert() {
			if !rules.Waiting[n] {
				t.Errorf("%s is not waited for", n)
			}
		}
		id.SetRules(rules)
		if len(id.Believes()) == 0 || id.IssuingCA() == "" {
			t.Error("no CA is trusted")
		}
	})
}

// TestRosterFits: the largest possible roster can be sent, and read again from the disk. That also holds
// for a file by an older agent, which wrote six bytes for a "<".
func TestRosterFits(t *testing.T) {
	key, cert := make([]byte, 32), make([]byte, 600)
	for _, c := range []string{"x", "<", `"`, "\u2028"} {
		r := cluster.Roster{Version: 1, CA: quorum.Authorities{Certs: [][]byte{cert, cert}, Cross: cert, Stage: 1}}
		for i := range 64 {
			r.Members = append(r.Members, quorum.Enrolled{Node: fmt.Sprintf("%060d", i), Key: key, Token: "ABCDEFGH", At: time.Now()})
		}
		for i := range 256 {
			r.Removed = append(r.Removed, quorum.Removed{Node: fmt.Sprintf("%060d", i), Key: key, By: strings.Repeat(c, 253/len(c)), Why: strings.Repeat(c, 400/len(c)), At: time.Now()})
		}
		for range 16 {
			r.CA.Past = append(r.CA.Past, cert)
		}
		b, err := sanitize.JSON(r)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := parseRoster(b); err != nil {
			t.Error(err)
		}
		s, err := sanitize.JSON(cluster.SignedRoster{Roster: b, Sigs: [][]byte{make([]byte, 64), make([]byte, 64)}})
		if err != nil || len(s) > peer.MaxBody {
			t.Errorf("with %q it has %d bytes, and %d can be sent; %v", c, len(s), peer.MaxBody, err)
		}
		if old, err := json.Marshal(cluster.SignedRoster{Roster: b}); err != nil || len(old) > MaxRoster {
			t.Errorf("with %q it had %d bytes, and %d can be read; %v", c, len(old), MaxRoster, err)
		}
	}
}
