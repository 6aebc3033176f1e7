package steps

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	deploysteps "relevo.dev/relevo/agent/addons/maintenance/deploy/steps"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/controlplane/k3s"
)

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func wantEntries(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	noErrors(t, err)
	var got []string
	for _, entry := range entries {
		got = append(got, entry.Name())
	}
	if !slices.Equal(got, want) {
		t.Fatalf("%s has %q, want %q", dir, got, want)
	}
}

func TestReplacedArchives(t *testing.T) {
	dataDir := t.TempDir()
	images, paths := k3s.ImagesDir(dataDir), archivePaths(dataDir)
	old, next := paths[2], paths[0]
	noErrors(t, writeNew(old, "old", 0o644), writeNew(images+"/own.tar", "", 0o644))
	upgrade := func() {
		noErrors(t, setArchivesAside(dataDir), writeNew(next, "new", 0o644), deploysteps.ImportOnce(dataDir))
	}
	upgrade()
	upgrade() // as after a power cut
	noErrors(t, restoreArchives(dataDir), restoreArchives(dataDir))
	wantEntries(t, images, ".cache.json", filepath.Base(old), "own.tar")
	upgrade()
	noErrors(t, removeReplaced(dataDir))
	wantEntries(t, images, ".cache.json", filepath.Base(next), "own.tar")
}

func TestReplacedReleases(t *testing.T) {
	dataDir := t.TempDir()
	data := dataDir + "/data/"
	unpack := func(name string) {
		noErrors(t, writeNew(data+name+"/bin/cat", step.ReadText("/bin/cat"), 0o755), ignoreMissing(os.Rename(data+"current", data+"previous")), os.Symlink(data+name, data+"current"))
	}
	unpack("by-hand")
	for _, name := range []string{"with-pod", "with-plugin", "unused", "installed"} {
		unpack(name)
		noErrors(t, markReplaced(dataDir))
	}
	noErrors(t, os.Mkdir(data+"cni", 0o755), os.Symlink(data+"with-plugin/bin/cat", data+"cni/bridge"))
	shim := exec.Command(data + "with-pod/bin/cat")
	input, err := shim.StdinPipe()
	noErrors(t, err, shim.Start())

	noErrors(t, removeReplaced(dataDir))
	wantEntries(t, data, "by-hand", "cni", "current", "installed", "with-plugin", "with-pod")
	noErrors(t, input.Close(), shim.Wait(), removeReplaced(dataDir))
	wantEntries(t, data, "by-hand", "cni", "current", "installed", "with-plugin")
}

func writeNew(path, text string, mode os.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), mode)
}
