package files

import (
	"encoding/pem"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
)

func zeros(n int) string { return string(make([]byte, n)) }

func noise(n int, seed byte) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return string(b)
}

// change mirrors two versions of a file, and returns the one that the mirror has then.
func change(t *testing.T, name, was, now string) (string, error) {
	w := newWorld(t)
	w.mirror.spec.Applied = []string{filepath.Join(w.root, "manifests")}
	w.put(name, was, 0o600)
	w.update()
	w.put(name, now, 0o600)
	refusal := w.mirror.Update(t.Context(), w.get)
	x, err := ExportMirror(w.mirror.dir, w.mirror.spec.Roots)
	w.check(err)
	return string(x.Files[filepath.Join(w.root, name)]), refusal
}

func TestDamageIsNotMirrored(t *testing.T) {
	_, key := newKey(t)
	config := strings.Repeat("name: value\n", 30)
	cases := [][3]string{
		{"sa.key", key, strings.Repeat("x", len(key))},
		{"sa.key", key, strings.Replace(key, "\nMH", "\nAH", 1)},
		{"signer", key, noise(4096, 1)},
		{"admin.conf", config, config + zeros(100)},
		{"raw.key", noise(32, 1), zeros(32)},
	}
	for name, was := range map[string]string{"sa.key": key, "signer": key, "admin.conf": config, "passwd": config} {
		for _, now := range []string{"", zeros(len(was)), zeros(4096), noise(len(was), 1), strings.Repeat("\xff", len(was)), was[:60] + noise(40, 1) + was[100:]} {
			cases = append(cases, [3]string{name, was, now})
		}
	}
	for _, c := range cases {
		if got, err := change(t, c[0], c[1], c[2]); got != c[1] || !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), sumOf([]byte(c[1]))) {
			t.Errorf("%s as %.40q: %v", c[0], c[2], err)
		}
	}
}

func TestEditsAreMirrored(t *testing.T) {
	_, key := newKey(t)
	_, next := newKey(t)
	block, _ := pem.Decode([]byte(next))
	for what, c := range map[string][3]string{
		"rotation":          {"sa.key", key, next},
		"a key is retired":  {"sa.key", key + next, next},
		"DER":               {"sa.key", key, string(block.Bytes)},
		"JWK":               {"sa.key", key, `{"kty":"EC"}`},
		"unknown algorithm": {"sa.key", key, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("tomorrow")}))},
		"raw key":           {"raw.key", noise(32, 1), noise(32, 2)},
		"hex to raw":        {"raw.key", strings.Repeat("ab", 32), noise(32, 2)},
		"Latin-1":           {"policy.yaml", "# camara", "# c\xe1mara"},
		"empty marker":      {"traefik.yaml.skip", "", ""},
		"an empty line":     {"tokens.csv", "token", "\n"},
		"emptied manifest":  {"manifests/a.yaml", "kind: Pod", ""},
	} {
		if got, err := change(t, c[0], c[1], c[2]); got != c[2] || err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestMasterFindsDamage(t *testing.T) {
	w := newWorld(t)
	w.check(w.scan.spec.FindDamage())
	for _, data := range []string{"", zeros(200), noise(200, 1)} {
		w.put("sa.key", data, 0o600)
		if err := w.scan.spec.FindDamage(); !errors.Is(err, ErrDamaged) {
			t.Errorf("%.8q: %v", data, err)
		}
	}
}
