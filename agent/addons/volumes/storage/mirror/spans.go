package mirror

import (
	"cmp"
	"slices"
	"sort"
)

// Span is the bytes from Start up to End.
type Span struct{ Start, End int64 }

// Spans is a set of bytes: sorted spans that neither touch nor are empty.
type Spans []Span

// With returns the union of s and more, which may be in any order. It does not change s.
func (s Spans) With(more ...Span) Spans {
	if len(more) == 0 {
		return s
	}
	all := slices.Concat(s, more)
	slices.SortFunc(all, func(a, b Span) int { return cmp.Compare(a.Start, b.Start) })
	return all.Bridge(0)
}

// Bridge returns s with the gaps of up to so many bytes filled.
func (s Spans) Bridge(gap int64) Spans {
	var joined Spans
	for _, span := range s {
		last := len(joined) - 1
		switch {
		case span.End <= span.Start:
		case last >= 0 && span.Start-joined[last].End <= gap:
			joined[last].End = max(joined[last].End, span.End)
		default:
			joined = append(joined, span)
		}
	}
	return joined
}

// Within returns the part of s from start up to end.
func (s Spans) Within(start, end int64) Spans {
	var part Spans
	first := sort.Search(len(s), func(i int) bool { return s[i].End > start })
	for i := first; i < len(s) && s[i].Start < end && start < end; i++ {
		part = append(part, Span{Start: max(start, s[i].Start), End: min(end, s[i].End)})
	}
	return part
}

// wholePages returns the pages that s touches.
func (s Spans) wholePages() Spans {
	pages := make(Spans, len(s))
	for i, span := range s {
		pages[i] = Span{Start: span.Start &^ (pageSize - 1), End: (span.End + pageSize - 1) &^ (pageSize - 1)}
	}
	return pages.Bridge(0)
}
