package trust

import (
	"fmt"
	"testing"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// TestJoinKeys: a host that joins while the gossip key is changed encrypts with the key that stays, and
// can read what the others encrypt.
func TestJoinKeys(t *testing.T) {
	old, next, former := []byte("old"), []byte("next"), []byte("former")
	for _, c := range []struct {
		g    quorum.GossipKeys
		want string
	}{
		{quorum.GossipKeys{}, "[]"},
		{quorum.GossipKeys{Keys: [][]byte{old}}, "[old]"},
		{quorum.GossipKeys{Keys: [][]byte{old, next}, Stage: 1}, "[next old]"},
		{quorum.GossipKeys{Keys: [][]byte{old, next, former}, Stage: 1}, "[next old former]"},
		{quorum.GossipKeys{Keys: [][]byte{next, old}, Stage: 2}, "[next old]"},
	} {
		if got := fmt.Sprintf("%s", joinKeys(c.g)); got != c.want {
			t.Errorf("%s at stage %d: %s, want %s", c.g.Keys, c.g.Stage, got, c.want)
		}
	}
}
