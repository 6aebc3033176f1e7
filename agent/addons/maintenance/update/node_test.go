package update

import (
	"testing"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

func TestMemberDrainsOnlyItsOwnNode(t *testing.T) {
	hosts := []gossip.Member{{Node: "pi1", Addr: "10.0.0.1"}, {Node: "pi2", Addr: "10.0.0.2"}, {Node: "pi3", Addr: "10.0.0.3"}}
	nodes := []kube.Node{{Name: "pi1"}, {Name: "hall", Address: "10.0.0.2"}, {Name: "behind-a-vpn"}}
	for _, c := range []struct {
		from, node string
		want       bool
	}{
		{"pi1", "pi1", true},
		{"pi2", "hall", true},
		{"pi3", "behind-a-vpn", true},
		{"pi2", "pi1", false},
		{"pi2", "behind-a-vpn", false},
		{"pi3", "hall", false},
	} {
		if got := mayBeOwnNode(c.from, c.node, hosts, nodes); got != c.want {
			t.Errorf("%s may drain %s: %v", c.from, c.node, got)
		}
	}
}
