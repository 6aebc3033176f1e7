package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// TestSpaceWithoutServer checks that a host that was never a k3s server can take over: the
// takeover creates the directory.
func TestSpaceWithoutServer(t *testing.T) {
	disk := t.TempDir()
	agents := filepath.Join(disk, "k3s")
	if err := os.Mkdir(agents, 0o700); err != nil {
		t.Fatal(err)
	}
	place := func(kind config.Kind, dir string) config.ControlPlane {
		return config.ControlPlane{Kind: kind, DataDir: dir, Datastore: config.Datastore{Path: filepath.Join(disk, "k3s/server/db/state.db")}}
	}
	for name, c := range map[string]struct {
		cp      config.ControlPlane
		missing bool
	}{
		"an agent":           {place(config.KindK3s, agents), false},
		"a disk that is out": {place(config.KindK3s, filepath.Join(disk, "k3s/server")), true},
		"units":              {place(config.KindUnits, ""), true},
	} {
		f := checkSpace(datastorePath(c.cp))
		if missing := strings.Contains(f.What, "cannot read the folder of the datastore"); missing != c.missing || missing && f.Result != api.FindingWrong {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
