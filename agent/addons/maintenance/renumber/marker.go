package renumber

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/durable"
)

func markerFile(dataDir string) string { return filepath.Join(dataDir, "vip.json") }

// ReadMarker returns the marker of this host, which is empty if there is none.
func ReadMarker(dataDir string) (m plan.Marker, err error) {
	if err := durable.ReadJSON(markerFile(dataDir), 32<<10, &m); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return plan.Marker{}, fmt.Errorf("read %s: %w; delete that file", markerFile(dataDir), err)
	}
	return m, nil
}

// SaveMarker stores a marker, or removes the file for an empty one.
func SaveMarker(dataDir string, m plan.Marker) error {
	if !m.Address.IsValid() && !m.Next.Address.IsValid() {
		return os.RemoveAll(markerFile(dataDir))
	}
	return durable.WriteJSON(markerFile(dataDir), m)
}

// Problems reports a move that is deferred, was interrupted, or has missed a host that is back.
func (p *Planner) Problems() (problems []api.Problem) {
	m, _ := ReadMarker(p.cluster.Config.DataDir) // the command reports this error
	if next := m.Next.Address; next.IsValid() {
		problems = append(problems, api.Problem{
			Severity: api.Warning, Code: api.CodeVIPDeferred, Values: api.Values{Name: next.String()},
			What: "the virtual IP moves to " + next.String() + " when the hosts are in that network",
			Do:   "change the network; if that is done, `sudo relevo vip set " + next.String() + "` shows what is missing. The same command with the present address cancels the move",
		})
	}
	var behind []string
	if len(m.Files) > 0 {
		behind = append(behind, p.cluster.Config.Node)
	}
	for _, node := range m.Skipped {
		if member, known := p.cluster.Member(node); known && member.Status == gossip.Alive {
			behind = append(behind, node)
		}
	}
	if len(behind) == 0 {
		return problems
	}
	return append(problems, api.Problem{
		Severity: api.Warning, Code: api.CodeVIPHalf, Values: api.Values{Name: m.Address.String()},
		What: "the move to the virtual IP " + m.Address.String() + " is not finished",
		Why:  strings.Join(behind, ", ") + " may still use the old address",
		Do:   "`sudo relevo vip set " + m.Address.String() + "` finishes it",
	})
}
