package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
)

func TestCheckLinks(t *testing.T) {
	for _, tc := range []struct{ link, target, want string }{
		{"server", "/var", ""},
		{"server", "unmounted", "which is missing"},
		{"server", "/usr", "cannot write"},
		{"state.db", "/var", "in its place"},
	} {
		dir := t.TempDir()
		if err := os.Symlink(tc.target, filepath.Join(dir, tc.link)); err != nil {
			t.Fatal(err)
		}
		found := checkLinks(config.ControlPlane{Datastore: config.Datastore{Path: dir + "/state.db"}, Identity: []string{dir + "/server/tls", dir + "/server/cred"}})
		if len(found) != min(len(tc.want), 1) || len(found) > 0 && !strings.Contains(found[0].What, tc.want) {
			t.Errorf("%+v: %+v", tc, found)
		}
	}
}
