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
	var stdin string
	twice := func(args ...string) {
		t.Helper()
		for _, want := range []bool{true, false} {
			var out strings.Builder
			a := &cli.App{Socket: socket, Stdout: &out, Stderr: io.Discard, Now: time.Now, Env: func(string) string { return "" }}
			cmd := newBackupKeyCommand(a, dir+"/backup.key")
			cmd.SetIn(strings.NewReader(stdin))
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
	if err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	writers[1].StoredKey = key.Recipient().String()
	mu.Unlock()
	stdin = job.KeyText(key)
	twice("--confirm", "-")
}

// TestNoKeyForTheBackupsOfAnotherHost: the owner would store a key that opens nothing.
func TestNoKeyForTheBackupsOfAnotherHost(t *testing.T) {
	n1 := api.BackupWriter{Node: "n1"}
	for name, c := range map[string]struct {
		backups api.Backups
		refused bool
	}{
		"n1 writes them": {api.Backups{Writers: []api.BackupWriter{n1}}, true},
		"n1 is off":      {api.Backups{Missing: &n1}, true},
		"nobody does":    {api.Backups{}, false},
		"n3 does too":    {api.Backups{Writers: []api.BackupWriter{n1, {Node: "n3"}}}, false},
	} {
		list := server.Answer(api.PathBackups, func(context.Context) (api.Backups, error) { return c.backups, nil })
		socket := apitest.Serve(t, server.Config{Source: clitest.Echo{}, Questions: []server.Question{list}})
		keyFile := keyDir(t) + "/backup.key"
		_, err := showKey(t.Context(), &cli.App{Socket: socket, Stdout: io.Discard}, setup.Dialogue{Out: io.Discard}, "n3", keyFile)
		_, noKey := os.Stat(keyFile)
		if (err != nil && strings.Contains(err.Error(), "those of n1")) != c.refused || (noKey != nil) != c.refused {
			t.Errorf("%s: %v; the key: %v", name, err, noKey)
		}
	}
}

// onMember is the agent of a cluster in which n3 is no server.
type onMember struct{ clitest.Echo }

func (onMember) Members(context.Context) (api.Members, error) {
	return api.Members{Members: []api.Member{{Node: "n1", Server: true}, {Node: "n3"}}}, nil
}

// TestKeyOnAMember: it generates none, even with a backup folder, and names the host that writes the backups.
func TestKeyOnAMember(t *testing.T) {
	for says, writers := range map[string][]api.BackupWriter{
		"is no server": {{Node: "n3"}},
		"those of n1:": {{Node: "n1"}, {Node: "n3"}},
	} {
		list := server.Answer(api.PathBackups, func(context.Context) (api.Backups, error) { return api.Backups{Writers: writers}, nil })
		socket := apitest.Serve(t, server.Config{Source: onMember{}, Questions: []server.Question{list}})
		keyFile := keyDir(t) + "/backup.key"
		_, err := showKey(t.Context(), &cli.App{Socket: socket, Stdout: io.Discard}, setup.Dialogue{Out: io.Discard}, "n3", keyFile)
		if _, noKey := os.Stat(keyFile); err == nil || !strings.Contains(err.Error(), says) || noKey == nil {
			t.Errorf("%v, want %q; the key: %v", err, says, noKey)
		}
	}
}

// TestCopyOnThisHostConfirmsNothing has no agent, so a copy that is accepted fails later. The pipe is the control.
func TestCopyOnThisHostConfirmsNothing(t *testing.T) {
	dir := keyDir(t)
	key, err := job.MakeKey(dir + "/backup.key")
	if err != nil {
		t.Fatal(err)
	}
	piped, writer, errPipe := os.Pipe()
	_, errWrite := writer.WriteString(job.KeyText(key))
	err = errors.Join(errPipe, errWrite, writer.Close(), os.WriteFile(dir+"/copy", []byte(job.KeyText(key)), 0o600),
		os.Symlink("copy", dir+"/link"), os.WriteFile(dir+"/relevo.yaml", []byte("cluster: home\nnode: n1\n"), 0o600))
	redirected, errOpen := os.Open(dir + "/copy")
	if err := errors.Join(err, errOpen); err != nil {
		t.Fatal(err)
	}
	defer piped.Close()
	defer redirected.Close()
	for _, tt := range []struct {
		path  string
		stdin *os.File
	}{{dir + "/backup.key", nil}, {dir + "/copy", nil}, {dir + "/link", nil}, {"-", redirected}, {"-", piped}} {
		cmd := newBackupKeyCommand(&cli.App{Socket: dir + "/none", Stdout: io.Discard, Stderr: io.Discard, Env: func(string) string { return "" }}, dir+"/backup.key")
		cmd.SetIn(tt.stdin)
		cmd.SetErr(io.Discard)
		cmd.SetOut(io.Discard)
		cmd.SetArgs([]string{"--confirm", tt.path, "--config", dir + "/relevo.yaml"})
		err := cmd.ExecuteContext(t.Context())
		if refused := err != nil && strings.Contains(err.Error(), "would be lost with it"); refused != (tt.stdin != piped) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

func TestCandidatePrintsTheKeyOfTheBackups(t *testing.T) {
	writer, candidate := keyDir(t)+"/backup.key", keyDir(t)+"/backup.key"
	key, err := job.MakeKey(writer)
	if err := errors.Join(err, os.Rename(writer, job.RingFile(candidate, "id"))); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	result, err := showKey(t.Context(), &cli.App{Socket: writer + ".none", Stdout: &out}, setup.Dialogue{Out: io.Discard}, "n2", candidate)
	if err != nil || result.Changed || out.String() != job.KeyText(key) {
		t.Errorf("%+v, %v: it prints %s", result, err, &out)
	}
}

func TestInterruptedKeySaysWhatIsDone(t *testing.T) {
	d := setup.Dialogue{In: bufio.NewReader(strings.NewReader("")), Out: io.Discard}
	_, err := showKey(t.Context(), &cli.App{Stdout: io.Discard}, d, "n1", keyDir(t)+"/backup.key")
	if !errors.Is(err, setup.ErrNoAnswer) || !strings.Contains(err.Error(), "This host keeps the key") {
		t.Error(err)
	}
}
