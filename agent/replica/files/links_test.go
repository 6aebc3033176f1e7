package files

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func (w *world) check(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

// linkedWorld has a master whose pki leads to ssl, the name that its settings use. pki/etcd is a link, too.
func linkedWorld(t *testing.T) *world {
	w := newWorld(t)
	pki, ssl := w.root+"/pki", w.root+"/ssl"
	w.check(os.Rename(pki, ssl), os.Symlink(ssl, pki), os.Symlink(t.TempDir(), ssl+"/etcd"))
	w.put("pki/etcd/ca.crt", "etcd", 0o644)
	spec := Spec{
		Roots: []string{pki}, Stored: []string{pki}, Needed: []string{pki + "/ca.crt", pki + "/etcd/ca.crt"},
		More:   func() []string { return []string{ssl + "/ca.crt"} },
		Accept: func(string) bool { return true },
	}
	w.scan = NewScanner(spec, 0)
	w.mirror = NewMirror(w.mirror.dir, spec)
	return w
}

func TestLinkedDirectories(t *testing.T) {
	for standby, layOut := range map[string]func(w *world){
		"nothing":      func(*world) {},
		"a directory":  func(w *world) { w.put("pki/ca.crt", "own", 0o644) },
		"another disk": func(w *world) { w.check(os.Symlink(w.t.TempDir(), w.root+"/pki")) },
		"the same links": func(w *world) {
			w.put("ssl/ca.crt", "own", 0o644)
			w.check(os.Symlink(w.root+"/ssl", w.root+"/pki"), os.Symlink(w.t.TempDir(), w.root+"/ssl/etcd"))
		},
	} {
		t.Run(standby, func(t *testing.T) {
			w := linkedWorld(t)
			backup, err := w.scan.Export()
			w.check(err, Import(t.Context(), w.mirror.dir, w.mirror.spec, backup))
			want, _ := w.scan.Digest()

			w.check(os.RemoveAll(w.root), os.Mkdir(w.root, 0o755))
			layOut(w)
			link, _ := os.Readlink(w.root + "/pki")
			_, err = Install(t.Context(), w.mirror.dir, w.mirror.spec)
			w.check(err)
			if got, err := w.scan.Digest(); got != want {
				t.Errorf("the new master has another identity: %v", err)
			}
			if now, _ := os.Readlink(w.root + "/pki"); now != link {
				t.Errorf("pki led to %q, and leads to %q", link, now)
			}
			w.put("pki/ca.crt", "renewed", 0o644)
			if got, err := os.ReadFile(w.root + "/ssl/ca.crt"); string(got) != "renewed" {
				t.Errorf("ssl is not the same directory as pki: %q, %v", got, err)
			}
		})
	}
}

func TestAliasesStayInside(t *testing.T) {
	w := linkedWorld(t)
	backup, err := w.scan.Export()
	w.check(err)
	man, _ := w.scan.Manifest()
	for alias, root := range map[string]string{w.root + "/other": w.root + "/pki", w.root + "/ssl": t.TempDir(), w.root: w.root + "/pki/../.."} {
		man.Aliases = map[string]string{alias: root}
		backup.Manifest, _ = json.Marshal(man)
		if err := Import(t.Context(), w.mirror.dir, w.mirror.spec, backup); err == nil || !strings.Contains(err.Error(), "alias") {
			t.Errorf("%s as a link to %s: %v", alias, root, err)
		}
	}
}

func TestLayOutKeepsAbsoluteLinksInside(t *testing.T) {
	w := newWorld(t)
	w.check(os.Symlink(w.root+"/pki", w.root+"/ssl"))
	w.update()
	under := t.TempDir()
	w.check(os.RemoveAll(w.root), LayOut(w.mirror.dir, w.mirror.spec.Roots, under))
	_, err := os.Stat(filepath.Join(under, w.root, "ssl/ca.crt"))
	w.check(err)
}
