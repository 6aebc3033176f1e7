package plan

import (
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/api"
)

// maxDisputedFiles bounds the record. Further files are found again after the owner has decided.
const maxDisputedFiles = 16

// Dispute notes that a copy differs from data which nobody has written, so that a disk has damaged one of the two.
// relevo keeps both until the owner has decided.
type Dispute struct {
	At     time.Time `json:"at"`
	Host   string    `json:"host"`
	Number int       `json:"number"` // of the generation that was the newest at the first difference
	Files  []string  `json:"files"`  // relative to the data
}

// CopyName returns what `relevo app restore --copy` takes.
func (d *Dispute) CopyName() string { return d.Host + "/" + strconv.Itoa(d.Number) }

// NumberOn returns the disputed generation of a host, or 0. d may be nil.
func (d *Dispute) NumberOn(host string) int {
	if d == nil || d.Host != host {
		return 0
	}
	return d.Number
}

// NoteDispute notes that a generation on a host differs from the data in a file. An earlier generation there stays the
// disputed one, and so keeps all later ones. One on another host is safe too, since that host gets no copies.
func (r *Record) NoteDispute(host string, number int, file string, now time.Time) {
	if r.Dispute.NumberOn(host) == 0 {
		r.Dispute = &Dispute{At: now, Host: host, Number: number}
	}
	if files := r.Dispute.Files; len(files) < maxDisputedFiles && !slices.Contains(files, file) {
		r.Dispute.Files = append(slices.Clip(files), file)
	}
}

// SettlesDispute reports whether the present work keeps the data, and repairs the copy from it.
func (r *Record) SettlesDispute() bool { return r.Dispute != nil && r.Work != nil && r.Work.AcceptLoss }

// FilesToRecheck returns the files that the present copy must send although they seem unchanged. A move takes the data
// along as it is: only the owner may exchange it for the copy.
func (r *Record) FilesToRecheck() []string {
	moves := r.Work != nil && r.Work.Verb == api.VerbAppMove && !r.Work.Completed(CopyData)
	if r.SettlesDispute() || (r.Dispute != nil && moves) {
		return r.Dispute.Files
	}
	return nil
}
