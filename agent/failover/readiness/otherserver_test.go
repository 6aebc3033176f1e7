package readiness

import (
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/config"
)

func TestFindOtherServer(t *testing.T) {
	dir := t.TempDir()
	cp := config.ControlPlane{Kind: config.KindK3s, Units: []string{"k3s.service"}, DataDir: dir, Datastore: config.Datastore{Path: filepath.Join(dir, "state.db")}}
	other := masterFacts{Node: "n1"}
	oneFinding(t, "no data", findOtherServer(cp, 0, other), "")
	if err := os.WriteFile(cp.Datastore.Path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	oneFinding(t, "data from before relevo", findOtherServer(cp, 0, other), "the data of another k3s server here, in "+cp.Datastore.Path)
	oneFinding(t, "a former master", findOtherServer(cp, 3, other), "")
	oneFinding(t, "the first master", findOtherServer(cp, 0, masterFacts{}), "")
	cp.Kind = config.KindUnits
	oneFinding(t, "units", findOtherServer(cp, 0, other), "")
}
