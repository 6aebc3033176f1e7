package job

import (
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"

	"relevo.dev/relevo/agent/util/durable"
)

// MaxKeys limits a [Keyring] that other members fill. Each host that writes backups adds one key.
const MaxKeys = 256

// Keyring holds generated keys by their public halves.
type Keyring map[string]*age.X25519Identity

// RingFile returns the file, beside keyFile, in which a candidate keeps the keys of a cluster's other hosts. It outlasts
// the membership, since `init --restore` needs it then, and the name keeps it from the candidates of another cluster.
func RingFile(keyFile, clusterID string) string {
	return filepath.Join(filepath.Dir(keyFile), "backup."+clusterID+".key")
}

// Add takes the keys in a text. It skips all other lines, so that one damaged key costs no other.
func (r Keyring) Add(text string) {
	for line := range strings.Lines(text) {
		if key, err := age.ParseX25519Identity(strings.TrimSpace(line)); err == nil && len(r) < MaxKeys {
			r[key.Recipient().String()] = key
		}
	}
}

// AddFile takes the keys in a file, which need not exist.
func (r Keyring) AddFile(path string) error {
	text, err := durable.ReadBounded(path, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	r.Add(string(text))
	return err
}

// Public returns the public keys, sorted.
func (r Keyring) Public() []string { return slices.Sorted(maps.Keys(r)) }

// Text returns the keys as a file for `age -d -i`, without those whose public halves are given.
func (r Keyring) Text(without ...string) string {
	var text strings.Builder
	for _, public := range r.Public() {
		if !slices.Contains(without, public) {
			text.WriteString(KeyText(r[public]))
		}
	}
	return text.String()
}

// HeldKeys returns all keys that this host can read: its own in keyFile, and those of other hosts.
func HeldKeys(keyFile string) Keyring {
	held := Keyring{}
	if own, err := ReadKey(keyFile); err == nil {
		held[own.Recipient().String()] = own
	}
	rings, _ := filepath.Glob(RingFile(keyFile, "*"))
	for _, path := range rings {
		_ = held.AddFile(path) // Most backups need no key, and the others say so.
	}
	return held
}
