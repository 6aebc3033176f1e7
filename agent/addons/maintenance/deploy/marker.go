package deploy

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// MarkerFile returns where a board keeps its [plan.Marker].
func MarkerFile(dataDir string) string { return filepath.Join(dataDir, "deploy.json") }

// ReadMarker returns nil if no deployment has touched this board.
func ReadMarker(dataDir string) (m *plan.Marker, err error) {
	if err := durable.ReadJSON(MarkerFile(dataDir), 4<<10, &m); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w; without that file, k3s here counts as installed by hand: delete it", MarkerFile(dataDir), err)
	}
	return m, nil
}

// IsWorker reports whether a finished deployment has made this host a worker.
func (p *Planner) IsWorker() bool {
	m, _ := ReadMarker(p.cluster.Config.DataDir) // the next deployment reports this error
	return m != nil && m.Whole && m.Role == api.RoleWorker
}
