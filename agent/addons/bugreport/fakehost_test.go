package bugreport

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

var sameOwner = Owner{UID: -1, GID: -1}

// fakeHost is a directory with a host's files and programs, and the socket of its agent.
type fakeHost struct {
	t        *testing.T
	root     string
	findings []api.Finding
}

func newFakeHost(t *testing.T) *fakeHost {
	root, err := os.MkdirTemp("", "rv") // The path of t.TempDir may be too long for a socket.
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(root) })
	t.Setenv("PATH", filepath.Join(root, "bin"))
	return &fakeHost{t: t, root: root}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (h *fakeHost) write(name, content string) {
	path := filepath.Join(h.root, name)
	must(h.t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(h.t, os.WriteFile(path, []byte(content), 0o700))
}

// install adds a program that prints output, whatever its arguments are.
func (h *fakeHost) install(program, output string) {
	h.write("output/"+program, output)
	h.write("bin/"+program, "#!/bin/sh\nexec /bin/cat "+filepath.Join(h.root, "output", program)+"\n")
}

// installJournal adds a journalctl that applies no filter, and prints the newest entry first.
func (h *fakeHost) installJournal(entries ...entry) {
	var output strings.Builder
	for _, e := range slices.Backward(entries) {
		must(h.t, json.NewEncoder(&output).Encode(e))
	}
	h.install("journalctl", output.String())
}

func logged(identifier, message string) entry {
	return entry{PID: "42", Transport: "stdout", Identifier: identifier, Message: message}
}

func (h *fakeHost) listen() net.Listener {
	listener, err := net.Listen("unix", filepath.Join(h.root, "socket"))
	must(h.t, err)
	h.t.Cleanup(func() { listener.Close() })
	return listener
}

// startAgent serves answers by their route: a string as it is, and anything else as JSON.
func (h *fakeHost) startAgent(answers map[string]any) {
	mux := http.NewServeMux()
	for route, answer := range answers {
		mux.HandleFunc("GET /v1/"+route, func(w http.ResponseWriter, _ *http.Request) {
			if text, ok := answer.(string); ok {
				io.WriteString(w, text)
				return
			}
			json.NewEncoder(w).Encode(answer)
		})
	}
	go http.Serve(h.listen(), mux)
}

// report makes an archive, and returns its unpacked files by name.
func (h *fakeHost) report(ctx context.Context) map[string]string {
	client := api.NewClient(filepath.Join(h.root, "socket"))
	defer client.Close()
	return saveAndUnpack(h.t, Collect(ctx, Sources{
		Version:    "1.2.3",
		ConfigPath: filepath.Join(h.root, config.DefaultPath),
		Agent:      client,
		Root:       h.root,
		Doctor:     func(context.Context, *config.Config, *api.Client) []api.Finding { return h.findings },
	}))
}

func saveAndUnpack(t *testing.T, files []File) map[string]string {
	path := filepath.Join(t.TempDir(), "report"+Extension)
	must(t, Save(t.Context(), path, sameOwner, files))
	archive, err := os.Open(path)
	must(t, err)
	defer archive.Close()
	decompressed, err := gzip.NewReader(archive)
	must(t, err)
	unpacked := map[string]string{}
	for reader := tar.NewReader(decompressed); ; {
		header, err := reader.Next()
		if err == io.EOF {
			return unpacked
		}
		must(t, err)
		content, err := io.ReadAll(reader)
		must(t, err)
		unpacked[strings.TrimPrefix(header.Name, "report/")] = string(content)
	}
}

func wantIn(t *testing.T, report map[string]string, name string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(report[name], text) {
			t.Errorf("%s lacks %q:\n%s", name, text, report[name])
		}
	}
}
