package setup

import (
	"errors"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
)

func writeDropIn(t *testing.T, configPath, text string) {
	t.Helper()
	dir := config.DropInDir(configPath)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/a.yaml", []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestInitAfterDropIn(t *testing.T) {
	k3s := detect.Found{Kind: detect.K3sServer, What: "a k3s server on SQLite"}
	for _, tc := range []struct {
		dropIn           string
		flags            Init
		fails, name, vip string
	}{
		{"{cluster: shed, candidate: {priority: 5}}", Init{Yes: true}, "", "shed", "192.168.1.250/24"},
		{"candidate: {vip: {address: 192.168.1.7/24}}", Init{Yes: true}, "", "home", "192.168.1.7/24"},
		{"candidate: {vip: {address: 192.168.1.7/24}}", Init{Yes: true, Vip: "192.168.1.8"}, "a.yaml:1 sets candidate.vip.address", "", ""},
		{"cluster: shed", Init{Yes: true, Cluster: "home"}, "a.yaml:1 sets cluster", "", ""},
		{"candidate: false", Init{Yes: true}, "", "home", ""},
		{"lease_ttl: 1s", Init{Yes: true}, "a.yaml:1:12", "", ""},
	} {
		t.Run(tc.dropIn, func(t *testing.T) {
			cfg, out, err := newcomer{found: k3s, flags: tc.flags, dropIn: tc.dropIn}.init(t)
			if vip, founded := outcome(t, tc.fails, cfg, out, err); founded && (cfg.Cluster != tc.name || vip != tc.vip) {
				t.Errorf("cluster %s, virtual IP %s\n%s", cfg.Cluster, vip, out)
			}
		})
	}
}

func TestJoinAfterDropIn(t *testing.T) {
	a, b := newBox(t), newBox(t)
	a.must("", "init", "--cluster", "home", "--node", "n1")
	var token peer.Token
	at := a.member(t, &token)
	writeDropIn(t, b.path("etc/relevo.yaml"), "{node: kitchen, candidate: {priority: 5}}")
	if out := b.must("", "join", "--no-start", "--address", at, token.String()); !strings.Contains(out, "kitchen in the cluster home") {
		t.Error(out)
	}
	p, err := Paths{Config: b.path("etc/relevo.yaml")}.resolve()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := readRenamed(p, "kitchen", "shed"); err == nil || !strings.Contains(err.Error(), "a.yaml:1 sets node") {
		t.Errorf("rename: %v", err)
	}
}
