package setup

import (
	"encoding/pem"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
)

// configure gives the box a configuration before it is a member, as a card with relevo.yaml does.
func (b box) configure(node, more string) {
	b.t.Helper()
	text := "# mine\ncluster: home\nnode: " + node + "\ndata_dir: DIR/lib\npeer: {pki_dir: DIR/etc/pki}\ngossip:\n    key_file: DIR/etc/gossip.key\n" + more
	if err := os.MkdirAll(b.path("etc"), 0o755); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(b.path("etc/relevo.yaml"), []byte(strings.ReplaceAll(text, "DIR", b.dir)), 0o600); err != nil {
		b.t.Fatal(err)
	}
	if err := os.Chmod(b.path("etc/relevo.yaml"), 0o640); err != nil { // whatever the umask is
		b.t.Fatal(err)
	}
}

func (b box) wantPort(what string, port int) *config.Config {
	b.t.Helper()
	c, err := config.Load(b.path("etc/relevo.yaml"))
	if err != nil {
		b.t.Fatal(err)
	}
	if c.Gossip.Port != port {
		b.t.Errorf("%s has the gossip port %d, want %d", what, c.Gossip.Port, port)
	}
	return c
}

func TestGossipPortOfNewCluster(t *testing.T) {
	first, blank, listed, own := newBox(t), newBox(t), newBox(t), newBox(t)
	first.must("", "init", "--cluster", "home", "--node", "n1")
	first.wantPort("a new cluster", 7945)
	invitation := first.must("", "invite", "n2")
	if b, _ := pem.Decode([]byte(invitation)); b == nil || strings.Contains(string(b.Bytes), "port\"") {
		t.Errorf("the previous release would refuse this invitation:\n%s", invitation)
	}
	blank.must(invitation, "join", "-")
	blank.wantPort("an invited host", 7945)

	listed.configure("n3", "join: [pi1]\n")
	out := listed.must(first.must("", "invite", "n3"), "join", "-")
	if c := listed.wantPort("a host with a file", 7945); c.Join[0] != "pi1:7945" || !strings.Contains(out, "7945, was added") {
		t.Errorf("it looks for %v, and says:\n%s", c.Join, out)
	}
	if fi, err := os.Stat(listed.path("etc/relevo.yaml")); err != nil || fi.Mode().Perm() != 0o640 {
		t.Errorf("its file has not kept the mode 0640: %v, %v", fi, err)
	}

	own.configure("n4", "    port: 7946\n")
	out = own.must(first.must("", "invite", "n4"), "join", "-")
	if own.wantPort("a host with a port of its own", 7946); !strings.Contains(out, "gossip port is 7945, and this host keeps 7946") {
		t.Errorf("it says:\n%s", out)
	}
}

func TestGossipPortOfOldCluster(t *testing.T) {
	first, invited, joined := newBox(t), newBox(t), newBox(t)
	first.configure("n1", "")
	first.must("", "init")
	first.wantPort("a file without the key", 7946)
	invited.must(first.must("", "invite", "n2"), "join", "-")
	invited.wantPort("an invited host", 7946)
	var token peer.Token
	at := first.member(t, &token)
	joined.must("", "join", "--no-start", "--node", "n3", "--address", at, token.String())
	joined.wantPort("a host with a token", 7946)
}

func TestGossipPortByMembers(t *testing.T) {
	for addrs, want := range map[string]int{"10.0.0.1:7945 10.0.0.2:7946": 7945, "[fd00::1]:9000": 9000, "": 7946, "10.0.0.1:7947": 7946} {
		if got := (&target{port: portOfMembers(strings.Fields(addrs))}).newPort(); got != want {
			t.Errorf("%q: %d, want %d", addrs, got, want)
		}
	}
}

func TestTextWithGossipPort(t *testing.T) {
	const head = "cluster: x # ours\nnode: x"
	for _, rest := range []string{"", "\n", "\ngossip: {}\n", "\ngossip: {key_file: /k}\n", "\ngossip:\n  # the key\n  key_file: /k\nvoter: true", "\ngossip:\n  #port: 1\nvoter: true\n"} {
		now, err := textWithGossipPort([]byte(head+rest), "", 7945)
		if err != nil || !strings.HasPrefix(string(now), head) || !strings.Contains(string(now), "port: 7945") {
			t.Errorf("%q: %v\n%s", rest, err, now)
		}
	}
	if now, err := textWithGossipPort([]byte(head+"\npeer: {port: 7945}\n"), "", 7945); err == nil {
		t.Errorf("the port is taken twice:\n%s", now)
	}
}
