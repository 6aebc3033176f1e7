package files

import (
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
	"strings"
)

// Spec defines an identity. All paths are absolute.
type Spec struct {
	Roots   []string // files and directories that belong to it
	MayMiss []string // those of Roots that may be absent, or vanish
	Needed  []string // files without which the identity is incomplete
	// Named returns the files that the settings of the control plane name; nil = they are not known.
	Named func() []string
	// Stored lists those of Roots whose files the control plane also keeps in its datastore. If
	// the two differ, it takes the newer one, by the time of the file.
	Stored []string
	// Hidden has those files of Roots that the control plane would use as soon as they are there, each with
	// the path at which it waits. Install puts it there.
	Hidden map[string]string
	// Applied lists directories among Roots from which the control plane applies every file.
	Applied []string
	// More returns, on the master, further files and directories that the control plane reads by its present
	// settings; nil = there are none. They may be absent. A standby takes those that Accept allows.
	More   func() []string
	Accept func(path string) bool
}

// where returns the path at which a file of the identity is now.
func (s *Spec) where(path string) string {
	waits := s.Hidden[path]
	if waits == "" {
		return path
	}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return waits
	}
	return path
}

// Limits of an identity. That of a control plane has some thirty files of a few KiB.
const (
	maxEntries  = 4096
	maxMore     = 256
	maxFile     = 8 << 20  // bytes of one file
	maxTotal    = 64 << 20 // bytes of all
	maxManifest = 4 << 20
)

// Values of Entry.Kind.
const (
	kindFile = "file"
	kindDir  = "dir"
	kindLink = "link"
)

// Entry describes one file, directory or symbolic link.
type Entry struct {
	Path   string `json:"path"` // absolute, clean
	Kind   string `json:"kind"`
	Mode   uint32 `json:"mode"` // permission bits, without setuid, setgid and sticky
	User   string `json:"user"` // the name, if there is one: IDs differ between hosts
	Group  string `json:"group"`
	UID    int    `json:"uid"`
	GID    int    `json:"gid"`
	Size   int64  `json:"size,omitempty"`
	SHA256 string `json:"sha256,omitempty"` // of a file, hex
	Target string `json:"target,omitempty"` // of a link
}

// Manifest lists the whole identity, directories before their content.
type Manifest struct {
	Version int     `json:"version"`
	Digest  string  `json:"digest"` // over all entries
	Entries []Entry `json:"entries"`
	// More lists the roots beyond those of the configuration; see [Spec].
	More []string `json:"more,omitempty"`
	// Aliases maps directories above entries of More to the configured root that each is another name of.
	Aliases map[string]string `json:"aliases,omitempty"`
	// Kept lists the files that a mirror has beyond that. The master sends none.
	Kept []Kept `json:"kept,omitempty"`
}

const manifestVersion = 1

// digest returns the SHA-256, in hex, of the entries as JSON.
func digest(entries []Entry) (string, error) {
	h := sha256.New()
	if err := json.NewEncoder(h).Encode(entries); err != nil {
		return "", err
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}

// parseManifest reads a manifest and checks everything in it, because it comes from the network
// and root writes it to disk. Every path must lie at or below one of the roots, or of those
// that it adds; the caller judges these.
func parseManifest(r io.Reader, roots []string) (*Manifest, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxManifest+1))
	if err != nil {
		return nil, fmt.Errorf("read the identity's manifest: %w", err)
	}
	if len(data) > maxManifest {
		return nil, fmt.Errorf("the identity's manifest is larger than %d bytes", maxManifest)
	}
	var m Manifest
	if err := json.Unmarshal(data, &m); err != nil {
		return nil, fmt.Errorf("read the identity's manifest: %w", err)
	}
	if m.Version != manifestVersion {
		return nil, fmt.Errorf("the identity's manifest has version %d, this agent reads %d: install the same version of relevo on both", m.Version, manifestVersion)
	}
	if len(m.Entries) > maxEntries {
		return nil, fmt.Errorf("the identity has %d files, more than %d", len(m.Entries), maxEntries)
	}
	for i := range m.Kept {
		if err := m.Kept[i].check(roots); err != nil {
			return nil, err
		}
	}
	if len(m.More) > maxMore {
		return nil, fmt.Errorf("the identity has %d further roots, more than %d", len(m.More), maxMore)
	}
	if err := m.checkAliases(roots); err != nil {
		return nil, err
	}
	roots = slices.Concat(roots, m.More)
	if len(m.Kept) > maxEntries {
		return nil, fmt.Errorf("the identity kept %d files, more than %d", len(m.Kept), maxEntries)
	}
	kinds, total := map[string]string{}, int64(0)
	for i := range m.Entries {
		e := &m.Entries[i]
		if err := e.check(roots); err != nil {
			return nil, err
		}
		if kinds[e.Path] != "" {
			return nil, fmt.Errorf("the identity names %q twice", e.Path)
		}
		kinds[e.Path] = e.Kind
		if total += e.Size; total > maxTotal {
			return nil, fmt.Errorf("the identity is larger than %d bytes", int64(maxTotal))
		}
	}
	for _, e := range m.Entries { // or Install would write through a link
		for dir := filepath.Dir(e.Path); dir != "/"; dir = filepath.Dir(dir) {
			if k := kinds[dir]; k != "" && k != kindDir {
				return nil, fmt.Errorf("the identity names %q below %q, which is no folder", e.Path, dir)
			}
		}
	}
	if d, err := digest(m.Entries); err != nil || d != m.Digest {
		return nil, errors.Join(errors.New("the identity's manifest does not match its digest"), err)
	}
	return &m, nil
}

func (e *Entry) check(roots []string) error {
	bad := func(why string) error { return fmt.Errorf("identity entry %q: %s", e.Path, why) }
	if strings.ContainsAny(e.Path+e.Target, "\x00\n") || len(e.Path) > 4096 || len(e.Target) > 4096 {
		return bad("malformed path")
	}
	if !filepath.IsAbs(e.Path) || filepath.Clean(e.Path) != e.Path {
		return bad("the path is not absolute and clean")
	}
	if rootOf(e.Path, roots) == "" {
		return fmt.Errorf("identity entry %q: %w: %s", e.Path, errOutside, strings.Join(roots, ", "))
	}
	if e.Mode&^0o777 != 0 {
		return bad("invalid mode")
	}
	if e.UID < 0 || e.GID < 0 || len(e.User) > 64 || len(e.Group) > 64 {
		return bad("invalid owner")
	}
	switch e.Kind {
	case kindDir:
		if e.Size != 0 || e.SHA256 != "" || e.Target != "" {
			return bad("a folder with content")
		}
	case kindFile:
		if e.Size < 0 || e.Size > maxFile {
			return bad("invalid size")
		}
		if sum, err := hex.DecodeString(e.SHA256); err != nil || len(sum) != sha256.Size || strings.ToLower(e.SHA256) != e.SHA256 || e.Target != "" {
			return bad("malformed checksum")
		}
	case kindLink:
		if e.Size != 0 || e.SHA256 != "" || e.Target == "" {
			return bad("malformed link")
		}
		if to := linkTarget(e.Path, e.Target); rootOf(to, roots) == "" {
			return fmt.Errorf("identity entry %q: it is a link to %q, which is %w; add that to the configuration", e.Path, to, errLinkOutside)
		}
	default:
		return bad("unknown kind " + e.Kind)
	}
	return nil
}

// linkTarget returns the path that a link points to, from its text alone.
func linkTarget(path, target string) string {
	if filepath.IsAbs(target) {
		return filepath.Clean(target)
	}
	return filepath.Join(filepath.Dir(path), target)
}

// rootOf returns the root at or below which the path lies, "" if there is none.
func rootOf(path string, roots []string) string {
	for _, r := range roots {
		r = filepath.Clean(r)
		if filepath.IsAbs(r) && r != "/" && (path == r || strings.HasPrefix(path, r+"/")) {
			return r
		}
	}
	return ""
}

// syncPath waits until a file, or the renames in a directory, are on disk.
func syncPath(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
