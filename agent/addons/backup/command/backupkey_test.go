package command

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
	"relevo.dev/relevo/health/storage"
)

// keyDir returns a directory in which a key may be generated.
func keyDir(t *testing.T) string {
	dir := t.TempDir()
	if kind, _ := storage.InMemory("/", dir); kind != "" {
		t.Skip("SKIPPED: the temporary directory lies in memory")
	}
	return dir
}

// TestBackupKeyIsRepeatable runs on n1. n2 has the same key, which its owner has confirmed there.
func TestBackupKeyIsRepeatable(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may send notes")
	}
	dir := keyDir(t)
	var mu sync.Mutex
	writers := []api.BackupWriter{{Node: "n1"}, {Node: "n2"}}
	list := server.Answer(api.PathBackups, func(context.Context) (api.Backups, error) {
		mu.Lock()
		defer mu.Unlock()
		return api.Backups{Writers: []api.BackupWriter{writers[0], writers[1]}}, nil
	})
	takeNote := func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		var note api.BackupNote
		err := json.NewDecoder(r.Body).Decode(&note)
		writers[0].StoredKey = note.StoredKey
		_ = server.Stream(w, func(io.Writer) error { return err })
	}
	socket := apitest.Serve(t, server.Config{Source: clitest.Echo{}, Questions: []server.Question{list},
		Streams: map[string]http.HandlerFunc{api.PathBackupNote: takeNote}})
	twice := func(args ...string) {
		t.Helper()
		for _, want := range []bool{true, false} {
			var out strings.Builder
			a := &cli.App{Socket: socket, Stdout: &out, Stderr: io.Discard, Now: time.Now, Env: func(string) string { return "" }}
			cmd := newBackupKeyCommand(a, dir+"/backup.key")
			cmd.SetArgs(append(args, "--config", dir+"/relevo.yaml", "-o", "json"))
			var result struct{ Changed bool }
			if err := errors.Join(cmd.ExecuteContext(t.Context()), json.Unmarshal([]byte(out.String()), &result)); err != nil || result.Changed != want {
				t.Errorf("%v: %v, want changed: %v\n%s", args, err, want, &out)
			}
		}
	}
	if err := os.WriteFile(dir+"/relevo.yaml", []byte("cluster: home\nnode: n1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	twice()
	key, err := job.ReadKey(dir + "/backup.key")
	if err == nil {
		err = os.WriteFile(dir+"/copy", []byte(job.KeyText(key)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	writers[1].StoredKey = key.Recipient().String()
	mu.Unlock()
	twice("--confirm", dir+"/copy")
}

func TestInterruptedKeySaysWhatIsDone(t *testing.T) {
	d := setup.Dialogue{In: bufio.NewReader(strings.NewReader("")), Out: io.Discard}
	_, err := showKey(t.Context(), &cli.App{Stdout: io.Discard}, d, "n1", keyDir(t)+"/backup.key")
	if !errors.Is(err, setup.ErrNoAnswer) || !strings.Contains(err.Error(), "This host keeps the key") {
		t.Error(err)
	}
}
