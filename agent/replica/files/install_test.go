package files

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
)

// server returns the identity of a control plane that also keeps pki in its datastore, and
// applies manifests.
func server(t *testing.T) *world {
	w := newWorld(t)
	w.put("manifests/app.yaml", "app", 0o600)
	manifests := filepath.Join(w.root, "manifests")
	spec := Spec{
		Roots: []string{filepath.Join(w.root, "pki"), filepath.Join(w.root, "tokens.csv"), manifests}, MayMiss: []string{manifests},
		Stored: []string{filepath.Join(w.root, "pki")}, Applied: []string{manifests},
	}
	w.scan = NewScanner(spec, 0)
	w.mirror = NewMirror(w.mirror.dir, spec)
	w.update()
	return w
}

func (w *world) install() Installed {
	w.t.Helper()
	done, err := Install(w.t.Context(), w.mirror.dir, w.mirror.spec)
	if err != nil {
		w.t.Fatal(err)
	}
	return done
}

func (w *world) stat(name string) *syscall.Stat_t {
	w.t.Helper()
	fi, err := os.Lstat(filepath.Join(w.root, name))
	if err != nil {
		w.t.Fatal(err)
	}
	return fi.Sys().(*syscall.Stat_t)
}

// aside returns the content of a file of the identity that was kept in AsideDir.
func (w *world) aside(name string) string {
	data, err := os.ReadFile(filepath.Join(AsideDir(w.mirror.dir), w.root, name))
	if err != nil {
		return err.Error()
	}
	return string(data)
}

// TestInstalledFilesAreOlderThanTheDatastore checks the times of files that the datastore has,
// too, including those that were right already and have the time at which this host was the
// master. The others must have the time at which they were installed.
func TestInstalledFilesAreOlderThanTheDatastore(t *testing.T) {
	w := server(t)
	w.put("pki/ca.key", "another host's", 0o600) // ca.crt stays as it is
	if done := w.install(); done.Written != 1 {
		t.Fatalf("%+v", done)
	}
	for _, name := range []string{"pki/ca.key", "pki/ca.crt"} {
		if at := w.stat(name).Mtim; at.Nano() != 0 {
			t.Errorf("%s is of %v: newer than what a datastore has that was made in 1970", name, at)
		}
	}
	for _, name := range []string{"tokens.csv", "manifests/app.yaml"} {
		if w.stat(name).Mtim.Sec == 0 {
			t.Errorf("%s has lost its time", name)
		}
	}
	// Nothing is written if everything is right.
	was := w.stat("pki/ca.crt").Ctim
	if done := w.install(); done.Written != 0 || w.stat("pki/ca.crt").Ctim != was {
		t.Errorf("touched again: %+v", done)
	}
}

// TestLaidOutFilesAreOlderThanTheDatastore checks the same for a rehearsal, in which the
// control plane compares the files as well.
func TestLaidOutFilesAreOlderThanTheDatastore(t *testing.T) {
	w := server(t)
	under := filepath.Join(t.TempDir(), "try")
	if err := LayOut(w.mirror.dir, w.mirror.spec.Roots, under); err != nil {
		t.Fatal(err)
	}
	fi, err := os.Stat(filepath.Join(under, w.root, "pki/ca.key"))
	if err != nil || fi.ModTime().Unix() != 0 {
		t.Errorf("%v, %v", fi, err)
	}
}

// TestDeletedOnTheMaster checks that the applied files that only a former master has are moved
// away, each version of them. Its other files must stay, and so must a key that vanished on the
// master by accident.
func TestDeletedOnTheMaster(t *testing.T) {
	w := server(t)
	if err := errors.Join(os.Remove(filepath.Join(w.root, "manifests/app.yaml")), os.Remove(filepath.Join(w.root, "pki/ca.key"))); err != nil {
		t.Fatal(err)
	}
	w.put("manifests/new.yaml", "new", 0o600)
	w.update()

	// This is the former master, as it was when it lost its term.
	for _, n := range []string{"manifests/new.yaml", "pki/ca.crt"} {
		if err := os.Remove(filepath.Join(w.root, n)); err != nil {
			t.Fatal(err)
		}
	}
	w.put("manifests/app.yaml", "app", 0o600)
	w.put("manifests/deep/er.yaml", "deeper", 0o600)
	w.put("manifests/new.yaml.skip", "", 0o600)
	w.put("pki/extra", "mine", 0o600)
	if err := os.Symlink("app.yaml", filepath.Join(w.root, "manifests/link.yaml")); err != nil {
		t.Fatal(err)
	}
	done := w.install()
	var want []string
	for _, n := range []string{"app.yaml", "deep/er.yaml", "link.yaml", "new.yaml.skip"} {
		want = append(want, filepath.Join(w.root, "manifests", n))
	}
	if !reflect.DeepEqual(done.Aside, want) || done.AsideErr != nil {
		t.Errorf("aside are %q, %v", done.Aside, done.AsideErr)
	}
	for _, p := range want {
		if _, err := os.Lstat(p); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: %v", p, err)
		}
	}
	for _, n := range []string{"manifests/new.yaml", "pki/extra", "pki/ca.key"} {
		w.stat(n)
	}
	if w.aside("manifests/app.yaml") != "app" || w.aside("manifests/deep/er.yaml") != "deeper" {
		t.Errorf("kept: %q, %q", w.aside("manifests/app.yaml"), w.aside("manifests/deep/er.yaml"))
	}

	// The same file comes back, and another one with its name: no version that was kept may be
	// lost.
	for _, text := range []string{"app", "app 2", "app"} {
		w.put("manifests/app.yaml", text, 0o600)
		if done := w.install(); len(done.Aside) != 1 {
			t.Fatalf("%s: %+v", text, done)
		}
	}
	if w.aside("manifests/app.yaml") != "app" || w.aside("manifests/app.yaml.1") != "app 2" || !strings.Contains(w.aside("manifests/app.yaml.2"), "no such file") {
		t.Errorf("kept: %q, %q, %q", w.aside("manifests/app.yaml"), w.aside("manifests/app.yaml.1"), w.aside("manifests/app.yaml.2"))
	}
	if done := w.install(); done.Aside != nil {
		t.Errorf("%+v", done)
	}
}

// TestNotMovedAway checks that a directory that the master does not have is left alone, and that a
// file that cannot be kept is switched off and reported.
func TestNotMovedAway(t *testing.T) {
	w := server(t)
	if err := os.RemoveAll(filepath.Join(w.root, "manifests")); err != nil {
		t.Fatal(err)
	}
	w.update()
	w.put("manifests/mine.yaml", "mine", 0o600)
	if done := w.install(); done.Aside != nil || done.AsideErr != nil {
		t.Errorf("%+v", done)
	}
	w.stat("manifests/mine.yaml")

	w = server(t)
	big := filepath.Join(w.root, "manifests", "big.yaml")
	if err := errors.Join(os.WriteFile(big, nil, 0o600), os.Truncate(big, maxFile+1)); err != nil {
		t.Fatal(err)
	}
	if done := w.install(); done.Aside != nil || done.AsideErr == nil || !strings.Contains(done.AsideErr.Error(), big) {
		t.Errorf("%+v", done)
	}
	w.install()
	w.stat("manifests/big.yaml.relevo-off")
}

// TestHidden: a manifest that waits for the lease is part of the identity under its own name, and is installed
// where it waits.
func TestHidden(t *testing.T) {
	w := newWorld(t)
	shown, waits := filepath.Join(w.root, "manifests/etcd.yaml"), filepath.Join(w.root, "manifests/.etcd.yaml")
	w.put("manifests/etcd.yaml", "v1", 0o600)
	spec := Spec{Roots: []string{shown}, Needed: []string{shown}, Hidden: map[string]string{shown: waits}}
	w.scan, w.mirror = NewScanner(spec, 0), NewMirror(w.mirror.dir, spec)
	w.update()
	before, err := w.scan.Digest()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(shown, waits); err != nil {
		t.Fatal(err)
	}
	after, err := w.scan.Digest()
	if err != nil || after != before {
		t.Errorf("the identity is %q, %v while the control plane is stopped, and was %q", after, err, before)
	}
	r := httptest.NewRecorder()
	w.scan.ServeFile(r, httptest.NewRequest("GET", "/?path="+shown+"&sha256="+fmt.Sprintf("%x", sha256.Sum256([]byte("v1"))), nil))
	if r.Code != 200 || r.Body.String() != "v1" {
		t.Errorf("a standby gets %d %s", r.Code, r.Body)
	}
	if err := os.Remove(waits); err != nil {
		t.Fatal(err)
	}
	w.install()
	if _, err := os.Lstat(shown); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the control plane would start at once: %v", err)
	}
	if text, err := os.ReadFile(waits); string(text) != "v1" {
		t.Errorf("%q, %v", text, err)
	}
}
