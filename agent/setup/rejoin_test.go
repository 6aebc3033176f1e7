package setup

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
)

// fileStates describes each file of the box, with its content and time.
func (b box) fileStates() string {
	var all strings.Builder
	filepath.Walk(b.dir, func(path string, info fs.FileInfo, _ error) error {
		if content, err := os.ReadFile(path); err == nil {
			fmt.Fprintln(&all, path, info.ModTime(), content)
		}
		return nil
	})
	return all.String()
}

func TestJoinAgain(t *testing.T) {
	first := newBox(t)
	first.must("", "init", "--cluster", "home", "--node", "n1")
	var token, other peer.Token
	accepts, refuses := first.member(t, &token), first.member(t, &other)
	const off = "127.0.0.1:1"
	for name, tt := range map[string]struct {
		flags  string
		status api.Status
		ok     bool
	}{
		"the token is spent":                 {refuses, okStatus(), true},
		"with --leave-old":                   {refuses + " --leave-old", okStatus(), true},
		"the named member is off":            {off, okStatus(), true},
		"nobody confirms the membership":     {off, api.Status{}, false},
		"the agent knows that it is a clone": {refuses, api.Status{Problems: []api.Problem{{Code: api.CodeNameTwice}}}, false},
		"under another name":                 {refuses + " --node n3", okStatus(), false},
	} {
		b := newBox(t)
		b.configure("n2", "socket: "+serve(t, &fake{status: tt.status})+"\n")
		b.must("", "join", "--no-start", "--address", accepts, token.String())
		before := b.fileStates()
		out, err := b.relevo("", strings.Fields("join --no-start "+token.String()+" --address "+tt.flags)...)
		if (err == nil) != tt.ok || strings.Contains(out, "already n2") != tt.ok {
			t.Errorf("%s: %v: %s", name, err, out)
		}
		if tt.ok && b.fileStates() != before {
			t.Errorf("%s: files have changed", name)
		}
	}

	invited, invitation := newBox(t), first.must("", "invite", "n4")
	invited.must(invitation, "join", "-")
	before := invited.fileStates()
	if out := invited.must(invitation, "join", "-"); !strings.Contains(out, "already n4") || invited.fileStates() != before {
		t.Errorf("the same invitation was installed again: %s", out)
	}
}

func TestJoinAdoptsLeaseTTL(t *testing.T) {
	first := newBox(t)
	first.configure("n1", "lease_ttl: 12.5s\n")
	first.must("", "init")
	var token peer.Token
	at := first.member(t, &token)
	for own, want := range map[string]time.Duration{"": 12500 * time.Millisecond, "voter: true\n": 12500 * time.Millisecond, "lease_ttl: 6s\n": 6 * time.Second} {
		for _, secret := range []string{token.String(), first.must("", "invite", "n2")} {
			b := newBox(t)
			if own != "" {
				b.configure("n2", own)
			}
			out := b.must(secret, "join", "--no-start", "--node", "n2", "--address", at, "-")
			c, err := config.Load(b.path("etc/relevo.yaml"))
			if err != nil {
				t.Fatal(err)
			}
			if c.LeaseTTL != want || strings.Contains(out, "this host keeps 6s") != (want == 6*time.Second) {
				t.Errorf("with %q, lease_ttl is %v: %s", own, c.LeaseTTL, out)
			}
		}
	}
	if _, err := textWithLeaseTTL([]byte("cluster: home\nnode: n2\n"), "", time.Hour); err == nil {
		t.Error("a value with which the agent would not start was accepted")
	}
}
