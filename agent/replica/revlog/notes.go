package revlog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Notes are what relevo stores in a database, in a table or bucket of its own. They are written in
// the same transaction as the rows that they describe, so they cannot contradict them. kine and etcd
// ignore them.
type Notes struct {
	Cluster   string
	Term      uint64 // of the master from which the copy last had everything
	Complete  bool   // the first copy has reached the master's newest revision
	Forks     []Fork // jumps in this history, oldest first, at most MaxForks
	Installed uint64 // term whose promotion installed this file
	Bumped    uint64 // term in which the revisions last jumped
	Boot      string // boot of the host's kernel for which they jumped; "" = for a promotion
	Floor     int64  // of a backup: clients may have seen revisions up to here, so the next jump begins there
}

// MaxForks limits the number of jumps that are remembered.
const MaxForks = 16

// Set sets one of the notes from its key and its text.
func (n *Notes) Set(k, v string) (err error) {
	switch k {
	case "cluster":
		n.Cluster = v
	case "term":
		n.Term, err = strconv.ParseUint(v, 10, 64)
	case "complete":
		n.Complete = v == "yes"
	case "installed":
		n.Installed, err = strconv.ParseUint(v, 10, 64)
	case "bumped":
		n.Bumped, err = strconv.ParseUint(v, 10, 64)
	case "boot":
		n.Boot = v
	case "floor":
		n.Floor, err = strconv.ParseInt(v, 10, 64)
	case "forks":
		n.Forks, err = parseForks(v)
	}
	return err
}

// Pairs returns the notes as keys and texts, for Set.
func (n *Notes) Pairs() [][2]string {
	complete := "no"
	if n.Complete {
		complete = "yes"
	}
	return [][2]string{
		{"cluster", n.Cluster}, {"term", strconv.FormatUint(n.Term, 10)}, {"complete", complete}, {"forks", formatForks(n.Forks)},
		{"installed", strconv.FormatUint(n.Installed, 10)}, {"bumped", strconv.FormatUint(n.Bumped, 10)}, {"boot", n.Boot}, {"floor", strconv.FormatInt(n.Floor, 10)},
	}
}

// Equal reports whether both are the same.
func (n *Notes) Equal(m *Notes) bool {
	return n.Cluster == m.Cluster && n.Term == m.Term && n.Complete == m.Complete && n.Installed == m.Installed &&
		n.Bumped == m.Bumped && n.Boot == m.Boot && n.Floor == m.Floor && slices.Equal(n.Forks, m.Forks)
}

// formatForks writes term:from:gap for each fork, separated by spaces.
func formatForks(forks []Fork) string {
	var b strings.Builder
	for _, f := range forks[max(0, len(forks)-MaxForks):] {
		fmt.Fprintf(&b, "%d:%d:%d ", f.Term, f.From, f.Gap)
	}
	return strings.TrimSpace(b.String())
}

func parseForks(s string) ([]Fork, error) {
	var forks []Fork
	for _, w := range strings.Fields(s) {
		p := strings.Split(w, ":")
		if len(p) != 3 || len(forks) == MaxForks {
			return nil, fmt.Errorf("malformed list of promotions")
		}
		term, err1 := strconv.ParseUint(p[0], 10, 64)
		from, err2 := strconv.ParseInt(p[1], 10, 64)
		gap, err3 := strconv.ParseInt(p[2], 10, 64)
		if err1 != nil || err2 != nil || err3 != nil {
			return nil, fmt.Errorf("malformed list of promotions")
		}
		forks = append(forks, Fork{Term: term, From: from, Gap: gap})
	}
	return forks, nil
}

// AddFork adds a jump. If there are too many, the two oldest become one that covers both and
// what was written between them. A copy that ends in there is copied again without need, but
// none that lacks rows ever counts as complete.
func AddFork(forks []Fork, f Fork) []Fork {
	forks = append(slices.Clone(forks), f)
	if n := len(forks) - MaxForks; n > 0 {
		forks[n].From = forks[0].From
		forks = forks[n:]
	}
	return forks
}
