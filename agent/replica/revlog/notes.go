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
	Term      uint64 // term of the master whose newest revision the replica last reached
	Complete  bool   // the replica's first transfer has reached the master's newest revision
	Forks     []Fork // jumps in this history, oldest first, at most MaxForks
	Installed uint64 // term whose promotion installed this file
	Bumped    uint64 // term in which the revisions last jumped
	Boot      string // ID of the boot for which the revisions last jumped; "" = for a promotion
	Floor     int64  // in a backup: clients may have seen revisions up to here, so the next jump begins here
	Progress  Progress
}

// Progress tells which of a replica's newest rows matter after a power cut. It holds only while the replica ends at
// Head: a promotion or the previous release adds rows without renewing it.
type Progress struct {
	Head     int64
	Lasting  int64 // no write above it is more than a Lease or an Event
	Answered int64 // when the master sent the newest rows, it had acknowledged no lasting write above it; 0 = not known
}

// ProgressAt returns the progress of a database that ends at head. If the notes are of another revision, any row may be
// a lasting write.
func (n *Notes) ProgressAt(head int64) Progress {
	if n.Progress.Head != head {
		return Progress{Head: head, Lasting: head}
	}
	return n.Progress
}

// progressFormat is the text in which a [Progress] is stored.
const progressFormat = "%d:%d:%d"

// MaxForks limits the number of jumps that are remembered.
const MaxForks = 16

// Set parses one note from the key and text under which it is stored. It ignores an unknown key.
func (n *Notes) Set(key, text string) (err error) {
	switch key {
	case "cluster":
		n.Cluster = text
	case "term":
		n.Term, err = strconv.ParseUint(text, 10, 64)
	case "complete":
		n.Complete = text == "yes"
	case "installed":
		n.Installed, err = strconv.ParseUint(text, 10, 64)
	case "bumped":
		n.Bumped, err = strconv.ParseUint(text, 10, 64)
	case "boot":
		n.Boot = text
	case "floor":
		n.Floor, err = strconv.ParseInt(text, 10, 64)
	case "forks":
		n.Forks, err = parseForks(text)
	case "progress":
		_, err = fmt.Sscanf(text, progressFormat, &n.Progress.Head, &n.Progress.Lasting, &n.Progress.Answered)
	}
	return err
}

// Pairs returns the notes as the keys and texts under which they are stored; see [Notes.Set].
func (n *Notes) Pairs() [][2]string {
	complete := "no"
	if n.Complete {
		complete = "yes"
	}
	return [][2]string{
		{"cluster", n.Cluster}, {"term", strconv.FormatUint(n.Term, 10)}, {"complete", complete}, {"forks", formatForks(n.Forks)},
		{"installed", strconv.FormatUint(n.Installed, 10)}, {"bumped", strconv.FormatUint(n.Bumped, 10)}, {"boot", n.Boot}, {"floor", strconv.FormatInt(n.Floor, 10)},
		{"progress", fmt.Sprintf(progressFormat, n.Progress.Head, n.Progress.Lasting, n.Progress.Answered)},
	}
}

// Equal reports whether n and other have the same notes.
func (n *Notes) Equal(other *Notes) bool {
	return n.Cluster == other.Cluster && n.Term == other.Term && n.Complete == other.Complete && n.Installed == other.Installed &&
		n.Bumped == other.Bumped && n.Boot == other.Boot && n.Floor == other.Floor && n.Progress == other.Progress && slices.Equal(n.Forks, other.Forks)
}

// formatForks returns the text in which the jumps of a database's revisions are stored: term:from:gap for each of the
// newest MaxForks, separated by spaces.
func formatForks(forks []Fork) string {
	var b strings.Builder
	for _, f := range forks[max(0, len(forks)-MaxForks):] {
		fmt.Fprintf(&b, "%d:%d:%d ", f.Term, f.From, f.Gap)
	}
	return strings.TrimSpace(b.String())
}

// parseForks reads the jumps of a database's revisions from the text that formatForks returned.
func parseForks(text string) ([]Fork, error) {
	var forks []Fork
	for word := range strings.FieldsSeq(text) {
		parts := strings.Split(word, ":")
		if len(parts) != 3 || len(forks) == MaxForks {
			return nil, fmt.Errorf("malformed list of promotions")
		}
		term, termErr := strconv.ParseUint(parts[0], 10, 64)
		from, fromErr := strconv.ParseInt(parts[1], 10, 64)
		gap, gapErr := strconv.ParseInt(parts[2], 10, 64)
		if termErr != nil || fromErr != nil || gapErr != nil {
			return nil, fmt.Errorf("malformed list of promotions")
		}
		forks = append(forks, Fork{Term: term, From: from, Gap: gap})
	}
	return forks, nil
}

// AddFork returns a copy of forks with one more jump of the revisions. Beyond MaxForks, the oldest jumps are merged
// into one that also covers the revisions between them. A replica that ends in that range is then copied again
// needlessly, but a replica with lost rows is never taken for a valid one.
func AddFork(forks []Fork, fork Fork) []Fork {
	forks = append(slices.Clone(forks), fork)
	if excess := len(forks) - MaxForks; excess > 0 {
		forks[excess].From = forks[0].From
		forks = forks[excess:]
	}
	return forks
}
