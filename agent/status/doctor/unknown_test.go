package doctor

import (
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

func TestCheckThatCannotRunIsNotOK(t *testing.T) {
	loop := filepath.Join(t.TempDir(), "state.db") // root cannot read it either
	if err := os.Symlink(loop, loop); err != nil {
		t.Fatal(err)
	}
	for name, f := range map[string]api.Finding{
		"the size of the datastore is unreadable": checkSpace(loop),
		"the API's URL is invalid":                checkCertificate(t.Context(), config.API{URL: "https://[::1"}, "10.0.0.100"),
		"the unit has no file":                    judgeUnitFiles(map[string]string{}, nil),
		"the master is not known":                 judgeControlPlane("v1.34.2", nil, false)[0],
	} {
		if f.Result == api.FindingOK || f.Do == "" {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
