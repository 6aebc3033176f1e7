package addons_test

import (
	"log/slog"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/test/testcluster"
)

// TestTagsFit: the longest values of all tags fit into what gossip carries, also if every condition holds,
// with room for another tag.
func TestTagsFit(t *testing.T) {
	const room = 60
	all := make([]health.Condition, 0, 32)
	for _, c := range health.Types() {
		all = append(all, health.Condition{Type: c, Status: health.Yes})
	}
	digest := health.Digest(all)
	if g, err := health.ParseDigest(digest); err != nil || len(g.Types) != len(all) {
		t.Errorf("the digest of everything says %v, %v", g, err)
	}
	tags := map[string]string{
		cluster.TagVersion: strings.Repeat("v", 64), cluster.TagPeerPort: "65535", cluster.TagCandidate: "1", cluster.TagVoter: "1", cluster.TagHasVote: "1", cluster.TagRole: "standby",
		cluster.TagTerm: "18446744073709551615", cluster.TagMachine: strings.Repeat("f", 16), cluster.TagAPI: "255.255.255.255:65535",
		cluster.TagHealth: strings.Repeat("x", health.MaxDigest), cluster.TagCatalog: strings.Repeat("x", 32), cluster.TagCloudy: "255.255.255.255:65535", cluster.TagTrust: "18446744073709551615", cluster.TagReplicaAge: "fresh", cluster.TagConfirms: "1", cluster.TagProcess: "ABCDEF", cluster.TagNotify: "uhbsc.01234567.01234567", cluster.TagBackups: "99999999999", cluster.TagBackupKeys: "0123456789ab", cluster.TagRelease: "99", cluster.TagIngress: "1", cluster.TagServer: "1", cluster.TagProblems: "ffffffff", cluster.TagAbsence: "b4102444800!", "another": strings.Repeat("x", room),
	}
	if _, err := gossip.New(gossip.Config{Node: "n1", Keys: [][]byte{make([]byte, 16)}, Tags: tags, Log: slog.New(slog.DiscardHandler)}); err != nil {
		t.Error(err)
	}
	founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		for _, h := range w.Hosts {
			for k := range h.Agent.Cluster.Tags() {
				if tags[k] == "" {
					t.Errorf("the tag %q is missing in this test", k)
				}
			}
		}
	})
}
