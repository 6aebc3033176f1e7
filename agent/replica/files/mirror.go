package files

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/durable"
)

// Mirror is a standby's copy of the master's identity. It stores the files under their checksums:
//
//	<dir>/manifest.json   lists the identity; written last
//	<dir>/blobs/<sha256>  the files
//
// The master's paths are never used as paths in the mirror. A manifest that exists is complete: a new manifest replaces
// it only when all files of the new one are there.
type Mirror struct {
	dir  string
	spec Spec
	now  func() time.Time // wall clock
	// fromBackup means that the files come from a backup. Damaged files are then accepted, because the backup may be
	// all that is left.
	fromBackup bool

	mu       sync.Mutex
	manifest *Manifest
	certs    []Cert
}

// NewMirror returns a mirror in dir. spec defines what this host accepts as identity. Call [Mirror.Load] to read what
// dir already holds.
func NewMirror(dir string, spec Spec) *Mirror { return &Mirror{dir: dir, spec: spec, now: time.Now} }

// Certificates returns the certificates of the mirrored identity.
func (m *Mirror) Certificates() []Cert {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.certs
}

// Vanished returns the files that the master has lost and the mirror still keeps.
func (m *Mirror) Vanished() []VanishedFile {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return nil
	}
	return m.manifest.Kept
}

// setManifest makes man the mirror's manifest in memory, and parses its certificates. nil marks the mirror as empty.
func (m *Mirror) setManifest(man *Manifest) {
	var certs []Cert
	if man != nil {
		certs = m.spec.certificates(man, m.read)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.manifest = man
	m.certs = certs
}

// Read returns the content of a mirrored file, by its path on the master. The error is fs.ErrNotExist if the mirror
// does not have the file, or if the file is larger than maxPEM.
func (m *Mirror) Read(path string) ([]byte, error) {
	m.mu.Lock()
	man := m.manifest
	m.mu.Unlock()
	if man != nil {
		for i := range man.Entries {
			if e := &man.Entries[i]; e.Path == path && e.Kind == kindFile && e.Size <= maxPEM {
				return m.read(e)
			}
		}
	}
	return nil, fmt.Errorf("read the mirror of %s: %w", path, fs.ErrNotExist)
}

func (m *Mirror) read(e *Entry) ([]byte, error) { return os.ReadFile(blobPath(m.dir, e.SHA256)) }

// Expire removes the files that vanished on the master at least KeepVanished ago. If there are none, it writes nothing.
func (m *Mirror) Expire() error {
	m.mu.Lock()
	man := m.manifest
	m.mu.Unlock()
	if man == nil || !man.hasExpiredKept(m.now()) {
		return nil
	}
	next := *man
	next.keepVanished(&Manifest{Kept: man.Kept}, nil, m.now())
	return m.replaceManifest(&next)
}

// replaceManifest makes man the mirror's manifest, on disk and in memory, and removes the files that man does not list.
// All files of man must already be in the mirror.
func (m *Mirror) replaceManifest(man *Manifest) error {
	data, err := json.Marshal(man)
	if err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	if err := syncPath(filepath.Join(m.dir, "blobs")); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	if err := writeSecret(filepath.Join(m.dir, "manifest.json"), data); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	m.setManifest(man)
	keep := map[string]bool{}
	for _, e := range man.Entries {
		keep[e.SHA256] = true
	}
	for _, k := range man.Kept {
		keep[k.SHA256] = true
	}
	return m.removeUnlisted(keep)
}

// Digest returns the digest of the mirrored identity, "" if there is none.
func (m *Mirror) Digest() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return ""
	}
	return m.manifest.Digest
}

// More returns the roots that the master has added to the configured ones; see [Spec].
func (m *Mirror) More() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return nil
	}
	return m.manifest.More
}

// Len returns the number of files, directories and links in the mirrored identity.
func (m *Mirror) Len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return 0
	}
	return len(m.manifest.Entries)
}

// Load reads the mirror from disk, and compares every file with its checksum. A damaged mirror counts as empty, and the
// error says why. An empty mirror is not an error.
func (m *Mirror) Load() error {
	man, err := loadVerified(m.dir, m.spec.Roots)
	if errors.Is(err, os.ErrNotExist) {
		man = nil
		err = nil
	}
	m.setManifest(man)
	return err
}

// loadVerified reads the manifest of the mirror in dir, and checks that every file that it lists or keeps has the right
// size and checksum.
func loadVerified(dir string, roots []string) (*Manifest, error) {
	f, err := os.Open(filepath.Join(dir, "manifest.json"))
	if err != nil {
		return nil, fmt.Errorf("read the mirrored identity: %w", err)
	}
	defer f.Close()
	man, err := parseManifest(f, roots)
	if err != nil {
		return nil, fmt.Errorf("read the mirrored identity: %w", err)
	}
	entries := slices.Clone(man.Entries)
	for _, k := range man.Kept {
		entries = append(entries, k.Entry)
	}
	for i := range entries {
		e := &entries[i]
		if e.Kind != kindFile {
			continue
		}
		if sum, size, err := hashFile(blobPath(dir, e.SHA256)); err != nil || sum != e.SHA256 || size != e.Size {
			return nil, fmt.Errorf("the mirrored identity is damaged: %s (%v)", e.Path, err)
		}
	}
	return man, nil
}

// blobPath returns the path at which the mirror in dir stores the file with the checksum sum.
func blobPath(dir, sum string) string { return filepath.Join(dir, "blobs", sum) }

// Update brings the mirror up to date: it fetches the manifest, for which it calls get with nil, and then each file
// that the mirror lacks. It replaces the old manifest only if the new identity is complete and undamaged, so after an
// error the mirror is as before. Files that have vanished on the master are kept for KeepVanished.
func (m *Mirror) Update(ctx context.Context, get func(context.Context, *Entry) (io.ReadCloser, error)) error {
	body, err := get(ctx, nil)
	if err != nil {
		return err
	}
	man, err := parseManifest(body, m.spec.Roots)
	if err := errors.Join(err, body.Close()); err != nil {
		return err
	}
	for _, root := range man.More {
		if m.spec.Accept == nil || filepath.Clean(root) != root || !m.spec.Accept(root) {
			return fmt.Errorf("the master's control plane reads %q, and %w", root, errOutside)
		}
	}
	if err := os.MkdirAll(filepath.Join(m.dir, "blobs"), 0o700); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	if err := os.Chmod(m.dir, 0o700); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	for i := range man.Entries {
		if e := &man.Entries[i]; e.Kind == kindFile {
			if err := m.fetch(ctx, e, get); err != nil {
				return fmt.Errorf("mirror %s: %w", e.Path, err)
			}
		}
	}
	m.mu.Lock()
	previous := m.manifest
	m.mu.Unlock()
	if err := m.findDamage(previous, man); err != nil && !m.fromBackup && !offDamage {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if err := m.spec.checkComplete(previous, man, m.read); err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	man.keepVanished(previous, m.spec.MayMiss, m.now())
	return m.replaceManifest(man)
}

// fetch downloads one file into the mirror and verifies its checksum, unless the mirror already has the file.
func (m *Mirror) fetch(ctx context.Context, e *Entry, get func(context.Context, *Entry) (io.ReadCloser, error)) error {
	if sum, _, err := hashFile(blobPath(m.dir, e.SHA256)); err == nil && sum == e.SHA256 {
		return nil
	}
	body, err := get(ctx, e)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(io.LimitReader(body, e.Size+1))
	if err := errors.Join(err, body.Close()); err != nil {
		return err
	}
	if sumOf(data) != e.SHA256 {
		return errChanged
	}
	return writeSecret(blobPath(m.dir, e.SHA256), data)
}

var errChanged = errors.New("it changed while it was being copied")

func sumOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// removeUnlisted removes the mirror's files whose checksums are not in keep.
func (m *Mirror) removeUnlisted(keep map[string]bool) error {
	blobs, err := os.ReadDir(filepath.Join(m.dir, "blobs"))
	if err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	for _, entry := range blobs {
		if !keep[entry.Name()] {
			if err := os.Remove(filepath.Join(m.dir, "blobs", entry.Name())); err != nil {
				return fmt.Errorf("mirror the identity: %w", err)
			}
		}
	}
	return nil
}

// writeSecret atomically replaces a file, with mode 0600, and waits for the disk. It writes nothing if the file already
// has this content.
func writeSecret(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return durable.Replace(path, data, 0o600)
}
