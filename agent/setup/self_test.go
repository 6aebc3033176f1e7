package setup

import (
	"encoding/hex"
	"os"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
)

func TestSelf(t *testing.T) {
	self := func(b box) (Self, error) {
		return Paths{Config: b.path("etc/relevo.yaml"), PKI: b.path("etc/pki"), Gossip: b.path("etc/gossip.key"), Data: b.path("lib")}.Self()
	}
	member := func() box {
		b := newBox(t)
		b.must("", "init", "--cluster", "home", "--node", "n1")
		return b
	}
	configured := newBox(t)
	configured.configure("n1", "")
	for _, b := range []box{newBox(t), configured} {
		if got, err := self(b); err != nil || got != (Self{}) {
			t.Errorf("a host without keys: %+v, %v", got, err)
		}
	}

	b := member()
	if got, err := self(b); err != nil || !got.Member || got.Removed || got.Node != "n1" || got.Cluster != "home" || got.ClusterID == "" {
		t.Errorf("a member: %+v, %v", got, err)
	}
	was, _ := peer.Earlier(b.path("etc/pki"), b.path("etc/gossip.key"))
	if err := os.WriteFile(b.path("lib/departed"), []byte(hex.EncodeToString(was.Key)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := self(b); err != nil || got.Member || !got.Removed || got.Node != "n1" {
		t.Errorf("a host that has left: %+v, %v", got, err)
	}

	for _, file := range []string{"ca.crt", "node.crt", "node.key"} {
		b := member()
		if err := os.Remove(b.path("etc/pki/" + file)); err != nil {
			t.Fatal(err)
		}
		if got, err := self(b); err == nil {
			t.Errorf("without %s it claims to know: %+v", file, got)
		}
	}
}
