package files

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestUnusedFilesAreNoDamage(t *testing.T) {
	w := newWorld(t)
	w.pki()
	w.update()
	accept := func(name, text string) {
		t.Helper()
		w.put(name, text, 0o600)
		man, err := w.scan.Manifest()
		w.check(err)
		if err := errors.Join(w.scan.spec.FindDamage(), w.scan.CheckIntact(man), w.mirror.Update(t.Context(), w.get)); err != nil {
			t.Fatalf("%s as %.20q: %v", name, text, err)
		}
	}
	for _, text := range []string{"", zeros(200), noise(200, 1), "-----BEGIN CERTIFICATE-----\nMII", "404 Not Found", ""} {
		accept("pki/old.crt", text)
	}
	accept("pki/backup/sa.key", "")
	accept("notes.yaml", zeros(200))

	cert, err := os.ReadFile(filepath.Join(w.root, "pki/ca.crt"))
	w.check(err)
	_, otherKey := newKey(t)
	accept("pki/old.crt", string(cert))
	accept("pki/old.key", otherKey)
	for _, c := range w.mirror.Certificates() {
		if c.Extra == (filepath.Base(c.Path) == "ca.crt") {
			t.Errorf("%s is extra: %v", c.Path, c.Extra)
		}
	}
}

func TestUsedFilesAreJudged(t *testing.T) {
	for _, name := range []string{"pki/front-proxy-ca.crt", "tls/etcd/peer-ca.key", "cred/encryption-config.json", "pki/oidc.pem"} {
		w := newWorld(t)
		w.scan.spec.Named = func() []string { return []string{filepath.Join(w.root, "pki/oidc.pem")} }
		w.put(name, zeros(200), 0o600)
		if err := w.scan.spec.FindDamage(); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
