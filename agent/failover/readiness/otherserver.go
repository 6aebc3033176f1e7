package readiness

import (
	"os"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/k3s"
)

// findOtherServer returns an obstacle if this host has the datastore of a k3s server from another cluster. k3s's
// installer starts every server that it installs, and that server founds a cluster of its own. own is the term of this
// host's datastore; 0 = relevo did not put it there.
func findOtherServer(cp config.ControlPlane, own uint64, master masterFacts) []controlplane.Obstacle {
	if !traits(cp.Kind).OneProgram || own > 0 || master.Node == "" {
		return nil
	}
	if _, err := os.Stat(cp.Datastore.Path); err != nil {
		return nil
	}
	return []controlplane.Obstacle{{
		What: "there is the data of another k3s server here, in " + cp.Datastore.Path + ": k3s's installer starts the server that it installs",
		Do:   k3s.AdviseRemoval(cp.Units[0], cp.DataDir) + "; nothing of it is part of this cluster",
	}}
}
