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
	Roots   []string // the files and directories that make up the identity
	MayMiss []string // the Roots that may be absent, or vanish
	Needed  []string // files without which the identity is incomplete
	// Named returns the files that the control plane's settings name. nil means that they are not known.
	Named func() []string
	// Stored lists the Roots whose files the control plane also keeps in its datastore. If the two versions differ, the
	// control plane takes the newer one, judging by the file's modification time.
	Stored []string
	// Hidden maps files of Roots that the control plane would act on as soon as they exist to the paths at which they
	// wait until then. Install writes such a file to its waiting path.
	Hidden map[string]string
	// Applied lists directories among Roots from which the control plane applies every file.
	Applied []string
	// More returns, on the master, additional roots: files and directories that the control plane reads according to
	// its current settings. They may be absent. nil means that there are none.
	More func() []string
	// Accept reports, on a standby, whether it may mirror such an additional root.
	Accept func(path string) bool
}

// currentPath returns the path at which a file of the identity is now. Some files, such as static pod manifests, take
// effect as soon as they exist, and wait at another path until then (see Spec.Hidden). If such a file is missing from
// its usual path, the result is the waiting path.
func (s *Spec) currentPath(path string) string {
	waitingPath := s.Hidden[path]
	if waitingPath == "" {
		return path
	}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return waitingPath
	}
	return path
}

// Limits of an identity. A typical control plane has some thirty files of a few KiB.
const (
	maxEntries    = 4096
	maxExtraRoots = 256
	maxFile       = 8 << 20  // bytes of one file
	maxTotal      = 64 << 20 // bytes of all files
	maxManifest   = 4 << 20
	maxPath       = 4096
	maxOwnerName  = 64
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
	// Aliases maps a directory above one of the roots in More to a configured root, if both are the same directory on
	// the master.
	Aliases map[string]string `json:"aliases,omitempty"`
	// Kept lists the files that have vanished on the master, and that a mirror still keeps. The master sends none.
	Kept []VanishedFile `json:"kept,omitempty"`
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

// parseManifest reads a manifest and validates all of it, because it comes from the network and root will write its
// files to disk. Every path must lie at or below one of roots, or one of the additional roots in Manifest.More. The
// caller must decide whether those additional roots are acceptable.
func parseManifest(r io.Reader, roots []string) (*Manifest, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxManifest+1))
	if err != nil {
		return nil, fmt.Errorf("read the identity's manifest: %w", err)
	}
	if len(data) > maxManifest {
		return nil, fmt.Errorf("the identity's manifest is larger than %d bytes", maxManifest)
	}
	var man Manifest
	if err := json.Unmarshal(data, &man); err != nil {
		return nil, fmt.Errorf("read the identity's manifest: %w", err)
	}
	if man.Version != manifestVersion {
		return nil, fmt.Errorf("the identity's manifest has version %d, this agent reads %d: install the same version of relevo on both", man.Version, manifestVersion)
	}
	if len(man.Entries) > maxEntries {
		return nil, fmt.Errorf("the identity has %d files, more than %d", len(man.Entries), maxEntries)
	}
	for i := range man.Kept {
		if err := man.Kept[i].check(roots); err != nil {
			return nil, err
		}
	}
	if len(man.More) > maxExtraRoots {
		return nil, fmt.Errorf("the identity has %d further roots, more than %d", len(man.More), maxExtraRoots)
	}
	if err := man.checkAliases(roots); err != nil {
		return nil, err
	}
	roots = slices.Concat(roots, man.More)
	if len(man.Kept) > maxEntries {
		return nil, fmt.Errorf("the identity kept %d files, more than %d", len(man.Kept), maxEntries)
	}
	kinds := map[string]string{}
	totalBytes := int64(0)
	for i := range man.Entries {
		e := &man.Entries[i]
		if err := e.check(roots); err != nil {
			return nil, err
		}
		if kinds[e.Path] != "" {
			return nil, fmt.Errorf("the identity names %q twice", e.Path)
		}
		kinds[e.Path] = e.Kind
		if totalBytes += e.Size; totalBytes > maxTotal {
			return nil, fmt.Errorf("the identity is larger than %d bytes", int64(maxTotal))
		}
	}
	// No entry may lie below a link or a file, or Install would write through the link.
	for _, e := range man.Entries {
		for dir := filepath.Dir(e.Path); dir != "/"; dir = filepath.Dir(dir) {
			if kind := kinds[dir]; kind != "" && kind != kindDir {
				return nil, fmt.Errorf("the identity names %q below %q, which is no folder", e.Path, dir)
			}
		}
	}
	if sum, err := digest(man.Entries); err != nil || sum != man.Digest {
		return nil, errors.Join(errors.New("the identity's manifest does not match its digest"), err)
	}
	return &man, nil
}

// check validates an entry: its fields must fit its kind and the limits, and its path and a link's target must lie at
// or below one of roots.
func (e *Entry) check(roots []string) error {
	invalid := func(why string) error { return fmt.Errorf("identity entry %q: %s", e.Path, why) }
	if strings.ContainsAny(e.Path+e.Target, "\x00\n") || len(e.Path) > maxPath || len(e.Target) > maxPath {
		return invalid("malformed path")
	}
	if !filepath.IsAbs(e.Path) || filepath.Clean(e.Path) != e.Path {
		return invalid("the path is not absolute and clean")
	}
	if rootOf(e.Path, roots) == "" {
		return fmt.Errorf("identity entry %q: %w: %s", e.Path, errOutside, strings.Join(roots, ", "))
	}
	if e.Mode&^0o777 != 0 {
		return invalid("invalid mode")
	}
	if e.UID < 0 || e.GID < 0 || len(e.User) > maxOwnerName || len(e.Group) > maxOwnerName {
		return invalid("invalid owner")
	}
	switch e.Kind {
	case kindDir:
		if e.Size != 0 || e.SHA256 != "" || e.Target != "" {
			return invalid("a folder with content")
		}
	case kindFile:
		if e.Size < 0 || e.Size > maxFile {
			return invalid("invalid size")
		}
		sum, err := hex.DecodeString(e.SHA256)
		isChecksum := err == nil && len(sum) == sha256.Size && strings.ToLower(e.SHA256) == e.SHA256
		if !isChecksum || e.Target != "" {
			return invalid("malformed checksum")
		}
	case kindLink:
		if e.Size != 0 || e.SHA256 != "" || e.Target == "" {
			return invalid("malformed link")
		}
		if target := linkTarget(e.Path, e.Target); rootOf(target, roots) == "" {
			return fmt.Errorf("identity entry %q: it is a link to %q, which is %w; add that to the configuration", e.Path, target, errLinkOutside)
		}
	default:
		return invalid("unknown kind " + e.Kind)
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

// rootOf returns the first of roots at or below which path lies, or "" if there is none. "/" and relative paths never
// count as roots.
func rootOf(path string, roots []string) string {
	for _, root := range roots {
		root = filepath.Clean(root)
		if filepath.IsAbs(root) && root != "/" && (path == root || strings.HasPrefix(path, root+"/")) {
			return root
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
