package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// A renamed directory would be stored twice: under its new name, and in the undo log. So the sender remembers the inodes
// of the largest entries, and has the mirror repeat their renames before a pass. That is only a guess, since inode
// numbers are reused: the pass then compares all that has moved.

const maxLandmarks = 2048

// minLandmarkSize is a variable for the tests, whose trees are small.
var minLandmarkSize int64 = 1 << 20

// landmark is a large file or directory of the source, with its path in the mirror.
type landmark struct {
	kind  kind // kindFile or kindDir
	path  string
	inode uint64
	size  int64
}

// Move is a rename within a tree.
type Move struct{ From, To string }

// Apply returns the path that an entry has after the move.
func (m Move) Apply(path string) string {
	if isWithin(path, m.From) {
		return m.To + path[len(m.From):]
	}
	return path
}

// isWithin reports whether path is top, or lies below it.
func isWithin(path, top string) bool {
	return strings.HasPrefix(path, top) && (len(path) == len(top) || path[len(top)] == '/')
}

// hasAncestor reports whether a set has a path, or a directory above it other than the top.
func hasAncestor(set map[string]bool, path string) bool {
	for ; path != "." && len(set) > 0; path = filepath.Dir(path) {
		if set[path] {
			return true
		}
	}
	return false
}

// landmarkKind returns the kind that an entry has as a landmark, or 0 if its inode does not stand for one path.
func landmarkKind(e *Entry) kind {
	switch {
	case e.IsDir() && e.Path != ".":
		return kindDir
	case e.IsFile() && e.Stat.Nlink == 1:
		return kindFile
	}
	return 0
}

// noteLandmark remembers an entry if it is large. size includes all below it.
func (p *pass) noteLandmark(e *Entry, size int64) {
	if kind := landmarkKind(e); kind != 0 && size >= minLandmarkSize {
		p.landmarks = append(p.landmarks, landmark{kind: kind, path: e.Path, inode: e.Stat.Ino, size: size})
	}
	if len(p.landmarks) >= 2*maxLandmarks {
		p.trimLandmarks()
	}
}

// trimLandmarks keeps the largest.
func (p *pass) trimLandmarks() {
	slices.SortStableFunc(p.landmarks, func(a, b landmark) int { return cmp.Compare(b.size, a.size) })
	p.landmarks = p.landmarks[:min(len(p.landmarks), maxLandmarks)]
}

// sendMoves has the mirror rename the landmarks that have another path in the source by now.
func (s *sender) sendMoves() error {
	missing, err := missingLandmarks(s.dir, s.last.landmarks)
	if err != nil || len(missing) == 0 {
		return err
	}
	return Walk(s.ctx, s.dir+"/", func(e *Entry) error {
		was := missing[e.Stat.Ino]
		if was == nil || was.kind != landmarkKind(e) || was.path == e.Path {
			return nil
		}
		move := Move{From: was.path, To: e.Path}
		s.out = record{kind: kindMove, path: move.To, number: e.Stat.Size, data: []byte(move.From)}.appendTo(s.out)
		response, err := s.receive(kindMove)
		if err != nil || response.number != flagSet {
			return err
		}
		for _, l := range missing {
			l.path = move.Apply(l.path)
		}
		for _, path := range []string{move.From, move.To} {
			s.pass.moved[path] = true
			s.pass.dirty[filepath.Dir(path)] = true
		}
		s.tracker.Moved(move)
		return nil
	}, nil)
}

// missingLandmarks returns, by inode, the landmarks that are no longer at their paths in dir.
func missingLandmarks(dir string, landmarks []landmark) (map[uint64]*landmark, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	missing := map[uint64]*landmark{}
	for _, l := range landmarks {
		if info, err := root.Lstat(l.path); err != nil || info.Sys().(*syscall.Stat_t).Ino != l.inode {
			missing[l.inode] = &l
		}
	}
	return missing, nil
}

// handleMove renames an entry of the mirror unless something is in the way, and tells the sender which it was. size
// is that of the entry in the source.
func (r *receiver) handleMove(move Move, size int64) error {
	if !validPath(move.From) || move.From == "." {
		return fmt.Errorf("%w: invalid path %.200q", ErrDamaged, move.From)
	}
	b := r.batch
	if err := b.commit(); err != nil {
		return err
	}
	absentFrom, fromOK := firstAbsent(b.root, move.From)
	absentTo, toOK := firstAbsent(b.root, move.To)
	if !fromOK || !toOK || absentFrom != "" || absentTo == "" || isWithin(move.To, move.From) {
		return r.respond(record{kind: kindMove})
	}
	// A small new file may have the inode of a large deleted one. Truncating that would copy it to the undo log.
	if info, err := b.root.Lstat(move.From); err != nil || (info.Mode().IsRegular() && size < info.Size()/2) {
		return r.respond(record{kind: kindMove})
	}
	if absentTo != move.To {
		const exists = false
		makeParents := func() error { return b.root.MkdirAll(filepath.Dir(move.To), 0o700) }
		if err := b.replace(absentTo, exists, makeParents); err != nil {
			return err
		}
		if err := b.commit(); err != nil {
			return err
		}
	}
	// A move is alone in its batch, since it changes what the paths of other records mean.
	err := errors.Join(
		b.logAttrs(filepath.Dir(move.From)),
		b.logAttrs(filepath.Dir(move.To)),
		b.logUndo(record{kind: kindMove, path: move.To, data: []byte(move.From)}),
	)
	if err != nil {
		return err
	}
	b.queue(holdsNoData, func() error { return b.root.Rename(move.From, move.To) })
	if err := b.commit(); err != nil {
		return err
	}
	return r.respond(record{kind: kindMove, number: flagSet})
}

// firstAbsent returns the shortest beginning of a path that does not exist, or "" if all of it does. ok is false if
// the path leads through anything but directories.
func firstAbsent(root *os.Root, path string) (absent string, ok bool) {
	prefix := ""
	for name := range strings.SplitSeq(path, "/") {
		prefix = filepath.Join(prefix, name)
		info, err := root.Lstat(prefix)
		if err != nil {
			return prefix, errors.Is(err, fs.ErrNotExist)
		}
		if prefix != path && !info.IsDir() {
			return "", false
		}
	}
	return "", true
}
