package membership

import (
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/cluster/gossip"
)

// majorityWithout returns nil if a majority of the voters is left when node loses its vote, else the
// reason why not.
func (m *Manager) majorityWithout(node string) error {
	servers, err := m.cluster.Quorum.Servers()
	if err != nil {
		return err
	}
	var away []string
	rest := 0
	for _, s := range servers {
		if !s.Voter || s.Node == node {
			continue
		}
		rest++
		if other, ok := m.cluster.Member(s.Node); s.Node != m.node && (!ok || other.Status != gossip.Alive || m.cluster.Port.Shunned(s.Node)) {
			away = append(away, s.Node)
		}
	}
	if rest == 0 {
		return fmt.Errorf("%s is the only voter: without it the cluster could decide nothing. In a cluster of three hosts or more, others vote as well", node)
	}
	if rest == 1 && len(away) == 1 {
		return fmt.Errorf("without %s there is 1 voter, %s, and it is away: the cluster could decide nothing. Bring it back first", node, away[0])
	}
	if there := rest - len(away); 2*there <= rest {
		return fmt.Errorf("without %s there are %d voters, and of these %s: the cluster could decide nothing. Bring one of them back first", node, rest, areAway(away))
	}
	return nil
}

func areAway(nodes []string) string {
	if len(nodes) == 1 {
		return nodes[0] + " is away"
	}
	return strings.Join(nodes, ", ") + " are away"
}
