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
	"sync/atomic"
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
	untidy     atomic.Bool // files of an earlier manifest are left

	mu       sync.Mutex
	manifest *Manifest
	certs    []Cert
}

// NewMirror returns a Mirror that keeps a standby's copy of the master's identity in dir. spec defines what this host
// accepts as identity. Call [Mirror.Load] to read what dir already holds.
func NewMirror(dir string, spec Spec) *Mirror { return &Mirror{dir: dir, spec: spec, now: time.Now} }

// Certificates returns the certificates in this standby's copy of the identity.
func (m *Mirror) Certificates() []Cert {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.certs
}

// Vanished returns the files that have disappeared on the master, and that this standby still keeps in case that was an
// accident.
func (m *Mirror) Vanished() []VanishedFile {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return nil
	}
	return m.manifest.Kept
}

// setManifest makes man the list of the files in this standby's copy of the identity, in memory only, and parses the
// certificates among them. nil marks the copy as empty.
func (m *Mirror) setManifest(man *Manifest) {
	var certs []Cert
	if man != nil {
		certs = m.spec.certificates(man, m.readBlob)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.manifest = man
	m.certs = certs
}

// Read returns the content of a file in this standby's copy of the identity, by its path on the master. The error is
// fs.ErrNotExist if the copy does not have the file, or if the file is larger than maxPEM.
func (m *Mirror) Read(path string) ([]byte, error) {
	m.mu.Lock()
	man := m.manifest
	m.mu.Unlock()
	if man != nil {
		for i := range man.Entries {
			if e := &man.Entries[i]; e.Path == path && e.Kind == kindFile && e.Size <= maxPEM {
				return m.readBlob(e)
			}
		}
	}
	return nil, fmt.Errorf("read the mirror of %s: %w", path, fs.ErrNotExist)
}

// readBlob returns the content of an entry's file, which the standby stores under its checksum.
func (m *Mirror) readBlob(e *Entry) ([]byte, error) { return os.ReadFile(blobPath(m.dir, e.SHA256)) }

// Expire removes from this standby's copy of the identity the files that disappeared on the master at least
// KeepVanished ago. If there are none, it writes nothing.
func (m *Mirror) Expire() error {
	m.mu.Lock()
	man := m.manifest
	m.mu.Unlock()
	if man == nil {
		return nil
	}
	if !man.hasExpiredKept(m.now()) {
		if m.untidy.Load() {
			return m.tidy(man)
		}
		return nil
	}
	next := *man
	// Rebuild next.Kept from the old list, which leaves out the expired files.
	next.keepVanished(&Manifest{Kept: man.Kept}, nil, m.now())
	return m.replaceManifest(&next)
}

// replaceManifest switches this standby's copy of the identity to the files that man lists, on disk and in memory, and
// removes all other stored files. All files of man must already be stored.
func (m *Mirror) replaceManifest(man *Manifest) error {
	data, err := json.Marshal(man)
	if err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	// The files must be on disk before the manifest that lists them.
	if err := syncPath(filepath.Join(m.dir, "blobs")); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	if err := writeSecret(filepath.Join(m.dir, "manifest.json"), data); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	m.setManifest(man)
	return m.tidy(man)
}

// tidy removes the stored files that man does not list, or leaves that to [Mirror.Expire] while they are pinned.
func (m *Mirror) tidy(man *Manifest) error {
	pinned := isPinned(m.dir)
	if m.untidy.Store(pinned); pinned {
		return nil
	}
	keep := map[string]bool{}
	for _, e := range man.Entries {
		keep[e.SHA256] = true
	}
	for _, k := range man.Kept {
		keep[k.SHA256] = true
	}
	return m.removeUnlisted(keep)
}

// Digest returns the digest of this standby's copy of the identity, or "" if there is none.
func (m *Mirror) Digest() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return ""
	}
	return m.manifest.Digest
}

// More returns the paths that the master has added to the configured identity, because its control plane's settings
// name them; see Spec.More.
func (m *Mirror) More() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return nil
	}
	return m.manifest.More
}

// Len returns the number of files, directories and links in this standby's copy of the identity.
func (m *Mirror) Len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.manifest == nil {
		return 0
	}
	return len(m.manifest.Entries)
}

// Load reads this standby's copy of the identity from disk, and compares every file with its checksum. A damaged copy
// counts as empty, and the error says why. A missing copy is not an error.
func (m *Mirror) Load() error {
	man, err := loadVerified(m.dir, m.spec.Roots)
	if errors.Is(err, os.ErrNotExist) {
		man = nil
		err = nil
	}
	m.setManifest(man)
	return err
}

// loadVerified reads the manifest of a standby's copy of the identity in dir, and checks that every file in it has the
// right size and checksum. That includes the files that are kept after they disappeared on the master.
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

// blobPath returns the path at which a standby's copy of the identity in dir stores the file with the checksum sum.
func blobPath(dir, sum string) string { return filepath.Join(dir, "blobs", sum) }

// Update brings this standby's copy of the identity up to date. It calls get with a nil entry to fetch the master's
// manifest, and then with the entry of each file that it lacks. It replaces the old manifest only if the new identity
// is complete and undamaged, so after an error the copy is as before. Files that have disappeared on the master are
// kept for KeepVanished.
func (m *Mirror) Update(ctx context.Context, get func(context.Context, *Entry) (io.ReadCloser, error)) error {
	body, err := get(ctx, nil)
	if err != nil {
		return err
	}
	man, err := parseManifest(body, m.spec.Roots)
	if err := errors.Join(err, body.Close()); err != nil {
		return err
	}
	// The master has added these paths to the configured identity. A promotion would write there as root, so this host
	// must agree to each.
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
	if err := m.findDamage(previous, man); err != nil && !m.fromBackup && !offDamage { // offDamage is true only in tests
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if err := m.spec.checkComplete(previous, man, m.readBlob); err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	man.keepVanished(previous, m.spec.MayMiss, m.now())
	return m.replaceManifest(man)
}

// fetch downloads one file of the identity with get, verifies its checksum, and stores it under that checksum. It does
// nothing if the file is already stored intact.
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

// removeUnlisted removes the stored files of this standby's copy of the identity whose checksums are not in keep.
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
