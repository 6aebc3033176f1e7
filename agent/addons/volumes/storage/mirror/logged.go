package mirror

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// maxLoggedRecords bounds the memory of [LoggedChanges]. So many changes take as long as a comparison, anyway.
const maxLoggedRecords = 200_000

// logged is the Tracker of [LoggedChanges].
type logged struct {
	untracked
	periods  []*period // the oldest first
	repeated []Move    // what the duplicate has renamed
}

// period is a part of an undo log in which no path changes its meaning.
type period struct {
	begin    Move // the zero value in the first period
	replaced map[string]bool
	written  map[string][]Span
	sizes    map[string][]int64 // that a file had before it was resized
}

// LoggedChanges reads an undo log, and returns a Tracker for one transfer from the log's mirror to an exact duplicate of
// the state before the log. It returns nil if the log cannot be read or is very long.
func LoggedChanges(undo string) Tracker {
	last, err := Batches(undo)
	if err != nil {
		return nil
	}
	l := new(logged)
	p := l.addPeriod(Move{})
	records := 0
	for n := 1; n <= last; n++ {
		err := eachRecord(filepath.Join(undo, strconv.Itoa(n)), func(rec record) error {
			records++
			switch rec.kind {
			case kindMove:
				p = l.addPeriod(Move{From: string(rec.data), To: rec.path})
			case kindAbsent, kindSaved:
				p.replaced[rec.path] = true
			case kindFile:
				p.sizes[rec.path] = append(p.sizes[rec.path], rec.number)
			case kindData:
				p.written[rec.path] = append(p.written[rec.path], Span{Start: rec.number, End: rec.number + int64(len(rec.data))})
			}
			return nil
		})
		if err != nil || records > maxLoggedRecords {
			return nil
		}
	}
	return l
}

// addPeriod appends an empty period.
func (l *logged) addPeriod(begin Move) *period {
	p := &period{begin: begin, replaced: map[string]bool{}, written: map[string][]Span{}, sizes: map[string][]int64{}}
	l.periods = append(l.periods, p)
	return p
}

// Moved notes a rename in the duplicate.
func (l *logged) Moved(m Move) { l.repeated = append(l.repeated, m) }

// Changed follows a file back through the log. Its changes are known if the duplicate has the same file at its path.
func (l *logged) Changed(e *Entry, f *os.File) (Spans, bool) {
	var written []Span
	var sizes []int64
	ours := e.Path
	for _, p := range slices.Backward(l.periods) {
		if hasAncestor(p.replaced, ours) {
			return nil, false
		}
		written = append(written, p.written[ours]...)
		sizes = append(sizes, p.sizes[ours]...)
		ours = p.begin.origin(ours)
	}
	theirs := e.Path
	for _, m := range slices.Backward(l.repeated) {
		theirs = m.origin(theirs)
	}
	if ours == "" || ours != theirs {
		return nil, false
	}
	if len(sizes) > 0 { // What is written past the end of a file destroys nothing, and so is not logged.
		shortest := slices.Min(sizes)
		for start, end := range extentsFrom(f, shortest, e.Stat.Size) {
			written = append(written, Span{Start: start, End: end})
		}
	}
	return Spans{}.With(written...), true
}

// origin returns the path that an entry had before the move, or "" if the move has left none at that path.
func (m Move) origin(path string) string {
	if isWithin(path, m.From) {
		return ""
	}
	return Move{From: m.To, To: m.From}.Apply(path)
}
