package readiness

import (
	"os"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/k3s"
)

// findOtherServer finds the data of a k3s server that is not of this cluster. k3s's installer starts every
// server that it installs, and that one founds a cluster of its own. own is the term whose data lies there;
// 0 = relevo did not put it there.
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
