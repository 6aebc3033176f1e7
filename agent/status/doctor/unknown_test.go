package doctor

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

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

func TestFileOfRootIsNoFault(t *testing.T) {
	private := filepath.Join(t.TempDir(), "server")
	if err := os.Mkdir(private, 0); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	findings := make(chan []api.Finding)
	go func() {
		runtime.LockOSThread()   // The thread ends with this goroutine, and so does its identity.
		_ = unix.Setfsuid(65534) // It fails without root, and is not needed then.
		findings <- []api.Finding{
			checkSpace(filepath.Join(private, "db/state.db")),
			checkCertificate(t.Context(), config.API{URL: server.URL, CAFile: filepath.Join(private, "ca.crt")}, "10.0.0.100"),
			checkFence([]string{filepath.Join(private, "plug")}),
		}
	}()
	for _, f := range <-findings {
		if f.Result != api.FindingUnknown || !strings.Contains(f.Do, "as root") {
			t.Errorf("got %+v, want the advice to run it as root", f)
		}
	}
}
