package files

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Scanner lists and serves the identity on the master. It reads a file again only if its inode, size, modification time
// or change time has changed.
type Scanner struct {
	spec   Spec
	maxAge time.Duration

	mu         sync.Mutex
	listedAt   time.Time
	manifest   *Manifest
	roots      []string // the roots of the last listing
	err        error
	hashes     map[string]cachedHash
	userNames  map[int]string
	groupNames map[int]string

	watched bool // inotify reports every change
	stale   bool // there was a change since the last listing began

	certs        []Cert // the certificates of the identity with the digest certsDigest
	certsDigest  string
	intactErr    error // the result of the check for completeness, for the digest incompleteDigest
	intactDigest string
	checkedAt    time.Time
}

// cachedHash is a file's checksum, with the state of the file from which it was computed.
type cachedHash struct {
	ino          uint64
	size         int64
	mtime, ctime int64
	sum          string
}

// NewScanner returns a scanner. Unless [Scanner.Run] watches the files, a listing is reused for maxAge. A new listing
// costs one lstat per file.
func NewScanner(spec Spec, maxAge time.Duration) *Scanner {
	return &Scanner{
		spec:       spec,
		maxAge:     maxAge,
		hashes:     map[string]cachedHash{},
		userNames:  map[int]string{},
		groupNames: map[int]string{},
	}
}

// Digest returns the digest of the whole identity at this moment. It fails if a root is missing
// or a file cannot be read.
func (s *Scanner) Digest() (string, error) {
	m, err := s.Manifest()
	if err != nil {
		return "", err
	}
	return m.Digest, nil
}

// Manifest returns the listing of the identity. It may come from the cache; see [NewScanner] for its age.
func (s *Scanner) Manifest() (*Manifest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outdated() {
		s.stale = false // a change from here on needs another listing
		s.scan()
	}
	return s.manifest, s.err
}

// scan lists all files of the identity on this host, and stores the new manifest, or the error, in the Scanner. It
// walks the configured paths, and those that the control plane's settings add (Spec.More). The caller holds s.mu.
func (s *Scanner) scan() {
	man := &Manifest{Version: manifestVersion, Entries: []Entry{}}
	hashes := map[string]cachedHash{}
	var totalBytes int64
	s.manifest = nil
	s.err = nil
	if s.spec.More != nil {
		man.More = slices.DeleteFunc(s.spec.More(), func(root string) bool { return rootOf(root, s.spec.Roots) != "" })
		man.Aliases = findAliases(s.spec.Roots, man.More)
	}
	s.roots = slices.Concat(s.spec.Roots, man.More)
	for _, root := range s.roots {
		if slices.Contains(s.spec.MayMiss, root) || slices.Contains(man.More, root) {
			if _, err := os.Lstat(root); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		}
		root = filepath.Clean(root)
		listFrom := func(start string) error {
			return s.spec.walk(start, s.roots, func(path string, d fs.DirEntry, err error) error {
				if err != nil {
					return err
				}
				e, ok, err := s.describe(path, filepath.Join(root, strings.TrimPrefix(path, start)), hashes)
				if err != nil || !ok {
					return err
				}
				if totalBytes += e.Size; totalBytes > maxTotal || len(man.Entries) == maxEntries {
					return fmt.Errorf("%s: the identity is larger than %d bytes or %d files; configure less", path, int64(maxTotal), maxEntries)
				}
				man.Entries = append(man.Entries, e)
				return nil
			})
		}
		err := listFrom(s.spec.currentPath(root))
		if errors.Is(err, fs.ErrNotExist) && s.spec.Hidden[root] != "" {
			// The file moves between its usual and its waiting path (see Spec.Hidden), and did so just now. Look again.
			err = listFrom(s.spec.currentPath(root))
		}
		if err != nil {
			s.err = fmt.Errorf("list the identity: %w", err)
			break
		}
	}
	if s.err == nil {
		man.Entries = dropDuplicates(man.Entries)
		man.Digest, s.err = digest(man.Entries)
	}
	if s.err == nil {
		s.manifest = man
	}
	s.hashes = hashes
	s.listedAt = time.Now()
}

// dropDuplicates keeps only the first entry for each path. Overlapping roots list a file twice.
func dropDuplicates(list []Entry) []Entry {
	seen := map[string]bool{}
	result := list[:0]
	for _, e := range list {
		if !seen[e.Path] {
			seen[e.Path] = true
			result = append(result, e)
		}
	}
	return result
}

// describe returns the manifest's entry for the file at path, which is listed under name, and adds the file's checksum
// to hashes. ok is false for sockets, pipes and devices, which are not copied.
func (s *Scanner) describe(path, name string, hashes map[string]cachedHash) (e Entry, ok bool, err error) {
	info, err := os.Lstat(path)
	if err != nil {
		return e, false, err
	}
	stat, isStat := info.Sys().(*syscall.Stat_t)
	if !isStat {
		return e, false, fmt.Errorf("%s: cannot find its owner", path)
	}
	e = Entry{
		Path:  name,
		Mode:  uint32(info.Mode().Perm()),
		UID:   int(stat.Uid),
		GID:   int(stat.Gid),
		User:  s.userName(int(stat.Uid)),
		Group: s.groupName(int(stat.Gid)),
	}
	switch info.Mode().Type() {
	case fs.ModeDir:
		e.Kind = kindDir
	case fs.ModeSymlink:
		e.Kind = kindLink
		e.Mode = 0o777
		if e.Target, err = os.Readlink(path); err != nil {
			return e, false, err
		}
	case 0: // a regular file
		e.Kind = kindFile
		e.Size = info.Size()
		if e.Size > maxFile {
			return e, false, fmt.Errorf("%s has %d bytes, more than the %d that a file of the identity may have", path, e.Size, int64(maxFile))
		}
		current := cachedHash{ino: stat.Ino, size: info.Size(), mtime: stat.Mtim.Nano(), ctime: stat.Ctim.Nano()}
		cached := s.hashes[path]
		unchanged := cached.ino == current.ino && cached.size == current.size && cached.mtime == current.mtime && cached.ctime == current.ctime
		if unchanged {
			current.sum = cached.sum
		} else if current.sum, current.size, err = hashFile(path); err != nil {
			return e, false, err
		}
		e.SHA256 = current.sum
		e.Size = current.size
		hashes[path] = current
	default:
		return e, false, nil
	}
	return e, true, e.check(s.roots)
}

// hashFile returns the checksum of a file and the number of bytes read, since the file may be
// growing.
func hashFile(path string) (sum string, size int64, err error) {
	f, err := openNoFollow(path)
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	h := sha256.New()
	size, err = io.Copy(h, io.LimitReader(f, maxFile))
	return hex.EncodeToString(h.Sum(nil)), size, err
}

// openNoFollow opens a file for reading. It does not follow a link that was put in the file's place, and does not block
// on a pipe.
func openNoFollow(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
}

// userName returns the name of a user ID, or "" if it has none. The result is cached.
func (s *Scanner) userName(id int) string {
	name, ok := s.userNames[id]
	if !ok {
		if u, err := user.LookupId(strconv.Itoa(id)); err == nil {
			name = u.Username
		}
		s.userNames[id] = name
	}
	return name
}

// groupName returns the name of a group ID, or "" if it has none. The result is cached.
func (s *Scanner) groupName(id int) string {
	name, ok := s.groupNames[id]
	if !ok {
		if g, err := user.LookupGroupId(strconv.Itoa(id)); err == nil {
			name = g.Name
		}
		s.groupNames[id] = name
	}
	return name
}

// Certificates returns the certificates of the identity and the manifest that lists their
// files. It reads them again only if the identity changed.
func (s *Scanner) Certificates() (*Manifest, []Cert, error) {
	man, err := s.Manifest()
	if err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.certsDigest != man.Digest {
		s.certs = s.spec.certificates(man, readEntry)
		s.certsDigest = man.Digest
	}
	return man, s.certs, nil
}

// recheckAfter is the time after which unchanged files are checked for damage again: a disk that damages a file does
// not change its times.
const recheckAfter = time.Hour

// CheckIntact returns an error if the identity that a manifest lists is incomplete or damaged on this host. The result
// is cached until the digest changes or recheckAfter has passed.
func (s *Scanner) CheckIntact(man *Manifest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.intactDigest != man.Digest || time.Since(s.checkedAt) >= recheckAfter {
		s.intactErr = cmp.Or(s.spec.checkComplete(nil, man, readEntry), s.spec.findDamageOnDisk(man.Entries...))
		s.intactDigest = man.Digest
		s.checkedAt = time.Now()
	}
	return s.intactErr
}

// readEntry returns the first maxPEM bytes of the file at the entry's path on this host.
func readEntry(e *Entry) ([]byte, error) {
	f, err := openNoFollow(e.Path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxPEM))
}

// ServeManifest answers with the manifest as JSON.
func (s *Scanner) ServeManifest(w http.ResponseWriter, _ *http.Request) {
	m, err := s.Manifest()
	if err != nil {
		respondListingFailed(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(m) // fails only if the standby hung up, and then it asks again
}

// ServeFile answers with the file that the parameter path names, if the manifest lists it with the checksum in the
// parameter sha256. It serves no other file of this host.
func (s *Scanner) ServeFile(w http.ResponseWriter, r *http.Request) {
	path := r.URL.Query().Get("path")
	sum := r.URL.Query().Get("sha256")
	man, err := s.Manifest()
	if err != nil {
		respondListingFailed(w, err)
		return
	}
	for _, e := range man.Entries {
		if e.Path == path && e.Kind == kindFile && e.SHA256 == sum {
			f, err := openNoFollow(s.spec.currentPath(path))
			if errors.Is(err, fs.ErrNotExist) {
				break
			}
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			defer f.Close()
			w.Header().Set("Content-Type", "application/octet-stream")
			_, _ = io.Copy(w, io.LimitReader(f, maxFile)) // the standby compares the checksum
			return
		}
	}
	http.Error(w, "no such file in the identity at the moment", http.StatusNotFound)
}
