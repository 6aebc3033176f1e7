package lost

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// files returns the files below a directory, path to content, and checks their modes.
func files(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		want := fs.FileMode(0o600)
		if e.IsDir() {
			want = 0o700
		}
		if info.Mode().Perm() != want || !e.IsDir() && !info.Mode().IsRegular() {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		if e.IsDir() {
			return nil
		}
		text, err := os.ReadFile(path)
		rel, _ := filepath.Rel(dir, path)
		out[rel] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestWrite(t *testing.T) {
	p := places(t)
	for _, d := range []string{p.Datastore, p.Copy} {
		if err := os.MkdirAll(filepath.Dir(d), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	secret := string(stored(t, "v1", "Secret", []byte{0, 1, 2}))
	w := kinetest.New(t, p.Datastore, false)
	w.Put("/registry/secrets/default/gone", secret)
	fork(t, w, p.Copy)
	common := w.Head()
	long := strings.Repeat("long", 100)
	w.Put("/registry/secrets/default/s", secret)
	w.Put("/registry/example.org/things/x", `{"kind":"Thing","n":12345678901234567890}`)
	w.Put("/registry/example.org/things/y", `{"kind":"Thing",`)
	w.Put("/registry/secrets/../../../../etc/passwd", "evil")
	w.Put("/registry/../../../etc/shadow", "evil")
	w.Put("/registry/secrets/a/..", "evil")
	w.Put("/registry/secrets/a/.", "evil")
	w.Put("/registry/secrets/a\x00b/\xff\x1b[2J", "evil")
	w.Put("/registry/secrets/x.9.raw/y", "evil")
	w.Put("/registry/secrets/"+long+"/"+long, "evil")
	w.Put("/etc/passwd", "evil")
	w.Delete("/registry/secrets/default/gone")
	promote(t, p.Copy, 2, 1)
	f := find(t, p)
	r, err := Diff(t.Context(), f, f.Kept[0], Options{})
	if err != nil {
		t.Fatal(err)
	}
	around := t.TempDir()
	dir := filepath.Join(around, "lost")
	if err := Write(t.Context(), &r, dir); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(around); err != nil || len(entries) != 1 {
		t.Fatalf("something left the folder: %v, %v", entries, err)
	}
	got := files(t, dir)
	name := func(folder string, n int64, ext string) string { return fmt.Sprintf("%s.%d.%s", folder, common+n, ext) }
	want := map[string]string{
		name("secrets/default/s", 1, "raw"):       secret,
		name("things.example.org/_/x", 2, "raw"):  `{"kind":"Thing","n":12345678901234567890}`,
		name("things.example.org/_/x", 2, "json"): "{\n  \"kind\": \"Thing\",\n  \"n\": 12345678901234567890\n}\n",
		name("things.example.org/_/y", 3, "raw"):  `{"kind":"Thing",`,
		name("secrets/a/%2E.", 6, "raw"):          "evil",
	}
	for path, text := range want {
		if got[path] != text {
			t.Errorf("%s: %q, want %q", path, got[path], text)
		}
	}
	evil := 0
	for path, text := range got {
		if text == "evil" {
			evil++
		}
		for _, c := range []byte(path) {
			if c < 0x20 || c > 0x7e {
				t.Errorf("%q is no plain name", path)
				break
			}
		}
	}
	if evil != 8 {
		t.Errorf("%d hostile objects were written, want 8: %v", evil, got)
	}
	var index struct {
		Term    uint64
		Objects []struct{ Key, Op, File string }
	}
	if err := json.Unmarshal([]byte(got[IndexFile]), &index); err != nil || index.Term != 2 || len(index.Objects) != 12 {
		t.Fatalf("%v: %s", err, got[IndexFile])
	}
	for _, o := range index.Objects {
		if _, ok := got[o.File]; ok == (o.Op == string(Delete)) {
			t.Errorf("%+v", o)
		}
	}
	if len(got) != len(index.Objects)-1+1+1 { // none for the deleted object, but one for the index and one for the indented JSON
		t.Errorf("%d files", len(got))
	}

	// Write accepts only an empty directory with no access for others.
	if err := Write(t.Context(), &r, dir); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("wrote twice: %v", err)
	}
	open := filepath.Join(around, "open")
	if err := errors.Join(os.Mkdir(open, 0o700), os.Chmod(open, 0o755)); err != nil { // whatever the umask is
		t.Fatal(err)
	}
	if err := Write(t.Context(), &r, open); err == nil || !strings.Contains(err.Error(), "other users have access") {
		t.Errorf("wrote where others can read: %v", err)
	}
	if err := os.Chmod(open, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Write(t.Context(), &r, open); err != nil {
		t.Error(err)
	}
	if err := Write(t.Context(), &r, filepath.Join(around, "no", "such")); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	if err := os.Remove(p.Datastore); err != nil {
		t.Fatal(err)
	}
	if err := Write(t.Context(), &r, filepath.Join(around, "late")); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

// TestWriteDamaged checks that one object that cannot be read does not stop the ones behind it.
func TestWriteDamaged(t *testing.T) {
	p, old, _, _ := oldMaster(t)
	for i := range 5 {
		old.Put(fmt.Sprint("/registry/configmaps/default/large", i), strings.Repeat(fmt.Sprint(i), 20_000))
	}
	old.Exec(`PRAGMA wal_checkpoint(TRUNCATE)`)
	old.DB.Close()
	data, err := os.ReadFile(p.Datastore)
	if err != nil {
		t.Fatal(err)
	}
	// An overflow page of the value begins with the number of the next page.
	at := bytes.Index(data, []byte(strings.Repeat("2", 4092)))
	copy(data[at-4:], "\xff\xff\xff\xff")
	if err := os.WriteFile(p.Datastore, data, 0o600); err != nil {
		t.Fatal(err)
	}
	f := find(t, p)
	r, err := Diff(t.Context(), f, f.Kept[0], Options{})
	if !errors.Is(err, ErrDamaged) {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "lost")
	if err := Write(t.Context(), &r, dir); err != nil {
		t.Error(err)
	}
	got := files(t, dir)
	large := 0
	for _, text := range got {
		if len(text) == 20_000 {
			large++
		}
	}
	if large != 4 || got[IndexFile] == "" {
		t.Errorf("%d of 4 readable objects were written, index %q", large, got[IndexFile])
	}
}

// TestWriteDeep writes an object of 40 kB that would have 80 MB if its lines were indented.
func TestWriteDeep(t *testing.T) {
	p, old, _, _ := oldMaster(t)
	const depth = 2000
	old.Put("/registry/example.org/things/default/x", `{"kind":"Thing","x":`+strings.Repeat("[", depth)+strings.Repeat("0,", 20_000)+"0"+strings.Repeat("]", depth)+"}")
	f := find(t, p)
	r, err := Diff(t.Context(), f, f.Kept[0], Options{})
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "lost")
	if err := Write(t.Context(), &r, dir); err != nil {
		t.Fatal(err)
	}
	for path, text := range files(t, dir) {
		if len(text) > 1<<20 {
			t.Errorf("%s has %d bytes", path, len(text))
		}
	}
}

// FuzzFileName checks that any name of an object becomes one plain file name.
func FuzzFileName(f *testing.F) {
	for _, s := range []string{"", ".", "..", "a/b", "web-1", "\x00", strings.Repeat("%", 300), "ünïcode", "system:node"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		name := safeFileName(s)
		if name == "" || name[0] == '.' || len(name) > maxFileName || strings.ContainsFunc(name, func(r rune) bool {
			return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_%", r)
		}) {
			t.Fatalf("%q became %q", s, name)
		}
	})
}
