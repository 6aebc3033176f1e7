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

// Scanner lists the identity on the master. It reads a file again only if its inode, size or
// change time is different.
type Scanner struct {
	spec   Spec
	maxAge time.Duration

	mu         sync.Mutex
	listedAt   time.Time
	man        *Manifest
	roots      []string // of the last listing
	err        error
	hashes     map[string]hashed
	userNames  map[int]string
	groupNames map[int]string

	watched bool // inotify reports every change
	stale   bool // there was a change since the last listing began

	certs            []Cert // of the identity with the digest certsDigest
	certsDigest      string
	incomplete       error // result of Whole for the digest incompleteDigest
	incompleteDigest string
	judgedAt         time.Time
}

// hashed is a file's checksum, with the state of the file that it was computed from.
type hashed struct {
	ino          uint64
	size         int64
	mtime, ctime int64
	sum          string
}

// NewScanner returns a scanner. A listing is reused for maxAge; a new one costs one lstat per
// file.
func NewScanner(spec Spec, every time.Duration) *Scanner {
	return &Scanner{spec: spec, maxAge: every, hashes: map[string]hashed{}, userNames: map[int]string{}, groupNames: map[int]string{}}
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

// Manifest lists the identity. See NewScanner for the age of the list.
func (s *Scanner) Manifest() (*Manifest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outdated() {
		s.stale = false // a change from here on needs another listing
		s.scan()
	}
	return s.man, s.err
}

func (s *Scanner) scan() {
	m := &Manifest{Version: manifestVersion, Entries: []Entry{}}
	sums := map[string]hashed{}
	var total int64
	s.man, s.err = nil, nil
	if s.spec.More != nil {
		m.More = slices.DeleteFunc(s.spec.More(), func(root string) bool { return rootOf(root, s.spec.Roots) != "" })
		m.Aliases = findAliases(s.spec.Roots, m.More)
	}
	s.roots = slices.Concat(s.spec.Roots, m.More)
	for _, root := range s.roots {
		if slices.Contains(s.spec.MayMiss, root) || slices.Contains(m.More, root) {
			if _, err := os.Lstat(root); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		}
		root = filepath.Clean(root)
		list := func(at string) error {
			return s.spec.walk(at, s.roots, func(path string, d fs.DirEntry, err error) error {
				if err != nil {
					return err
				}
				e, ok, err := s.entry(path, filepath.Join(root, strings.TrimPrefix(path, at)), sums)
				if err != nil || !ok {
					return err
				}
				if total += e.Size; total > maxTotal || len(m.Entries) == maxEntries {
					return fmt.Errorf("%s: the identity is larger than %d bytes or %d files; configure less", path, int64(maxTotal), maxEntries)
				}
				m.Entries = append(m.Entries, e)
				return nil
			})
		}
		err := list(s.spec.where(root))
		if errors.Is(err, fs.ErrNotExist) && s.spec.Hidden[root] != "" {
			err = list(s.spec.where(root)) // it was renamed at that moment
		}
		if err != nil {
			s.err = fmt.Errorf("list the identity: %w", err)
			break
		}
	}
	if s.err == nil {
		m.Entries = unique(m.Entries)
		m.Digest, s.err = digest(m.Entries)
	}
	if s.err == nil {
		s.man = m
	}
	s.hashes, s.listedAt = sums, time.Now()
}

// unique drops the second entry of files that are in two overlapping roots.
func unique(list []Entry) []Entry {
	seen := map[string]bool{}
	out := list[:0]
	for _, e := range list {
		if !seen[e.Path] {
			seen[e.Path] = true
			out = append(out, e)
		}
	}
	return out
}

// entry describes what is at a path as a file of the identity; ok is false for sockets, pipes and devices,
// which are not copied.
func (s *Scanner) entry(path, name string, sums map[string]hashed) (e Entry, ok bool, err error) {
	fi, err := os.Lstat(path)
	if err != nil {
		return e, false, err
	}
	st, isStat := fi.Sys().(*syscall.Stat_t)
	if !isStat {
		return e, false, fmt.Errorf("%s: cannot find its owner", path)
	}
	e = Entry{Path: name, Mode: uint32(fi.Mode().Perm()), UID: int(st.Uid), GID: int(st.Gid), User: s.userName(int(st.Uid)), Group: s.groupName(int(st.Gid))}
	switch fi.Mode().Type() {
	case fs.ModeDir:
		e.Kind = kindDir
	case fs.ModeSymlink:
		e.Kind, e.Mode = kindLink, 0o777
		if e.Target, err = os.Readlink(path); err != nil {
			return e, false, err
		}
	case 0:
		e.Kind, e.Size = kindFile, fi.Size()
		if e.Size > maxFile {
			return e, false, fmt.Errorf("%s has %d bytes, more than the %d that a file of the identity may have", path, e.Size, int64(maxFile))
		}
		now := hashed{ino: st.Ino, size: fi.Size(), mtime: st.Mtim.Nano(), ctime: st.Ctim.Nano()}
		if old := s.hashes[path]; old.ino == now.ino && old.size == now.size && old.mtime == now.mtime && old.ctime == now.ctime {
			now.sum = old.sum
		} else if now.sum, now.size, err = hashFile(path); err != nil {
			return e, false, err
		}
		e.SHA256, e.Size = now.sum, now.size
		sums[path] = now
	default:
		return e, false, nil
	}
	return e, true, e.check(s.roots)
}

// hashFile returns the checksum of a file and the number of bytes read, since the file may be
// growing.
func hashFile(path string) (sum string, size int64, err error) {
	f, err := open(path)
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	h := sha256.New()
	size, err = io.Copy(h, io.LimitReader(f, maxFile))
	return hex.EncodeToString(h.Sum(nil)), size, err
}

// open opens a file for reading. It does not follow a link that was put in the file's place,
// and does not block on a pipe.
func open(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
}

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
	m, err := s.Manifest()
	if err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.certsDigest != m.Digest {
		s.certs, s.certsDigest = s.spec.certificates(m, readEntry), m.Digest
	}
	return m, s.certs, nil
}

// rejudgeAfter is when Whole reads unchanged files again: a disk that damages one leaves its times alone.
const rejudgeAfter = time.Hour

// Whole returns what the identity of a manifest lacks, nil if it is complete.
func (s *Scanner) Whole(m *Manifest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.incompleteDigest != m.Digest || time.Since(s.judgedAt) >= rejudgeAfter {
		s.incomplete = cmp.Or(s.spec.checkComplete(nil, m, readEntry), s.spec.damageIn(m.Entries...))
		s.incompleteDigest = m.Digest
		s.judgedAt = time.Now()
	}
	return s.incomplete
}

func readEntry(e *Entry) ([]byte, error) {
	f, err := open(e.Path)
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

// ServeFile answers with the file path=, if the manifest has it with the checksum sha256=. It
// serves no other file of this host.
func (s *Scanner) ServeFile(w http.ResponseWriter, r *http.Request) {
	path, sum := r.URL.Query().Get("path"), r.URL.Query().Get("sha256")
	m, err := s.Manifest()
	if err != nil {
		respondListingFailed(w, err)
		return
	}
	for _, e := range m.Entries {
		if e.Path == path && e.Kind == kindFile && e.SHA256 == sum {
			f, err := open(s.spec.where(path))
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
