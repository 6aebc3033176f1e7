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

// Mirror keeps an identity by content:
//
//	<dir>/manifest.json   lists the identity; written last
//	<dir>/blobs/<sha256>  the files
//
// The master's paths never become paths here. A manifest that exists is complete: a new one
// replaces it only when all its files are there.
type Mirror struct {
	dir  string
	spec Spec
	now  func() time.Time // wall clock
	// imports means that the files are those of a backup, which may be all that is left.
	imports bool

	mu    sync.Mutex
	man   *Manifest
	certs []Cert
}

// NewMirror returns a mirror in dir; spec defines what this host accepts as identity. Load
// reads what is there.
func NewMirror(dir string, spec Spec) *Mirror { return &Mirror{dir: dir, spec: spec, now: time.Now} }

// Certificates returns the certificates of the mirrored identity.
func (m *Mirror) Certificates() []Cert {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.certs
}

// Vanished returns the files that the master has lost and the mirror still keeps.
func (m *Mirror) Vanished() []Kept {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.man == nil {
		return nil
	}
	return m.man.Kept
}

// setManifest makes man the manifest of the mirror; nil means that there is none.
func (m *Mirror) setManifest(man *Manifest) {
	var certs []Cert
	if man != nil {
		certs = m.spec.certificates(man, m.read)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.man, m.certs = man, certs
}

// Read returns the content of a mirrored file, by its path on the master. The error is
// fs.ErrNotExist if the mirror does not have it, or if it is large.
func (m *Mirror) Read(path string) ([]byte, error) {
	m.mu.Lock()
	man := m.man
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

func (m *Mirror) read(e *Entry) ([]byte, error) { return os.ReadFile(blob(m.dir, e.SHA256)) }

// Expire removes the files that the master lost long enough ago. Without any it writes nothing.
func (m *Mirror) Expire() error {
	m.mu.Lock()
	man := m.man
	m.mu.Unlock()
	if man == nil || !man.expired(m.now()) {
		return nil
	}
	now := *man
	now.keepVanished(&Manifest{Kept: man.Kept}, nil, m.now())
	return m.replace(&now)
}

// replace writes a manifest whose files are all there, and removes the files that it does not
// need.
func (m *Mirror) replace(man *Manifest) error {
	data, err := json.Marshal(man)
	if err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	if err := syncPath(filepath.Join(m.dir, "blobs")); err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	if err := writeFile(filepath.Join(m.dir, "manifest.json"), data); err != nil {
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
	return m.sweep(keep)
}

// Digest returns the digest of the mirrored identity, "" if there is none.
func (m *Mirror) Digest() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.man == nil {
		return ""
	}
	return m.man.Digest
}

// More returns the roots that the master has added.
func (m *Mirror) More() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.man == nil {
		return nil
	}
	return m.man.More
}

// Len returns the number of entries.
func (m *Mirror) Len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.man == nil {
		return 0
	}
	return len(m.man.Entries)
}

// Load reads the mirror and compares every file with its checksum. If it is damaged, the mirror
// counts as empty, and the error says why. An empty mirror is no error.
func (m *Mirror) Load() error {
	man, err := load(m.dir, m.spec.Roots)
	if errors.Is(err, os.ErrNotExist) {
		man, err = nil, nil
	}
	m.setManifest(man)
	return err
}

func load(dir string, roots []string) (*Manifest, error) {
	f, err := os.Open(filepath.Join(dir, "manifest.json"))
	if err != nil {
		return nil, fmt.Errorf("read the mirrored identity: %w", err)
	}
	defer f.Close()
	man, err := parseManifest(f, roots)
	if err != nil {
		return nil, fmt.Errorf("read the mirrored identity: %w", err)
	}
	all := slices.Clone(man.Entries)
	for _, k := range man.Kept {
		all = append(all, k.Entry)
	}
	for i := range all {
		e := &all[i]
		if e.Kind != kindFile {
			continue
		}
		if sum, size, err := hashFile(blob(dir, e.SHA256)); err != nil || sum != e.SHA256 || size != e.Size {
			return nil, fmt.Errorf("the mirrored identity is damaged: %s (%v)", e.Path, err)
		}
	}
	return man, nil
}

func blob(dir, sum string) string { return filepath.Join(dir, "blobs", sum) }

// Update fetches the manifest (it calls get with nil) and the files that the mirror lacks. It
// replaces the old manifest only if the new identity is complete and undamaged. After an error the mirror is
// as before. Files that vanished on the master are kept for a while.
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
	was := m.man
	m.mu.Unlock()
	if err := m.findDamage(was, man); err != nil && !m.imports && !offDamage {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if err := m.spec.checkComplete(was, man, m.read); err != nil {
		return fmt.Errorf("%w: %w", errIncomplete, err)
	}
	man.keepVanished(was, m.spec.MayMiss, m.now())
	return m.replace(man)
}

// fetch gets one file, unless the mirror has it.
func (m *Mirror) fetch(ctx context.Context, e *Entry, get func(context.Context, *Entry) (io.ReadCloser, error)) error {
	if sum, _, err := hashFile(blob(m.dir, e.SHA256)); err == nil && sum == e.SHA256 {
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
	return writeFile(blob(m.dir, e.SHA256), data)
}

var errChanged = errors.New("it changed while it was being copied")

func sumOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// sweep removes the files that are not in keep.
func (m *Mirror) sweep(keep map[string]bool) error {
	list, err := os.ReadDir(filepath.Join(m.dir, "blobs"))
	if err != nil {
		return fmt.Errorf("mirror the identity: %w", err)
	}
	for _, d := range list {
		if !keep[d.Name()] {
			if err := os.Remove(filepath.Join(m.dir, "blobs", d.Name())); err != nil {
				return fmt.Errorf("mirror the identity: %w", err)
			}
		}
	}
	return nil
}

// writeFile replaces a file with a secret, and waits for the disk. It writes nothing if the
// file has this content already.
func writeFile(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return durable.Replace(path, data, 0o600)
}
