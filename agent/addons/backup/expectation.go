package backup

import (
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
)

// dueGrace is how late a backup may be while its host is away, so that a reboot at the time of the backup raises nothing.
const dueGrace = 2 * time.Hour

// hostSchedule describes the scheduled backups of a host. The zero value means that it has none.
type hostSchedule struct {
	Node   string        `json:"node"`
	Folder string        `json:"folder"`
	Every  time.Duration `json:"every"`
	// The rest is about its newest good backup, if it has one.
	File      string `json:"file,omitempty"`
	At        int64  `json:"at,omitempty"` // Unix time, which keeps the type comparable
	Bytes     int64  `json:"bytes,omitempty"`
	Encrypted bool   `json:"encrypted,omitempty"`
}

func scheduleOf(w *api.BackupWriter) hostSchedule {
	if !isScheduled(w) {
		return hostSchedule{}
	}
	r := hostSchedule{Node: w.Node, Folder: w.Folder, Every: time.Duration(w.Every * float64(time.Second))}
	if b := w.Newest; b != nil {
		r.File = b.File
		r.At = b.At.Unix()
		r.Bytes = b.Size()
		r.Encrypted = b.Encrypted
	}
	return r
}

func isScheduled(w *api.BackupWriter) bool { return w != nil && w.Folder != "" && w.Every > 0 }

// expectation is what the cluster expects: the routine of the host that last wrote a backup or got a schedule.
// Of two, the one with the higher version counts.
type expectation struct {
	// Version counts the changes. Its low bits are random, so that two hosts which change it at once do not tie.
	Version uint64       `json:"version"`
	Changed int64        `json:"changed"`          // Unix time
	Routine hostSchedule `json:"routine,omitzero"` // zero = no backups are expected
}

// followedBy returns the expectation that replaces e.
func (e expectation) followedBy(r hostSchedule, now time.Time, random uint16) expectation {
	return expectation{Version: (e.Version>>16+1)<<16 | uint64(random), Changed: now.Unix(), Routine: r}
}

type storedExpectation struct {
	Cluster  string      `json:"cluster"` // its ID: a host that joins another cluster takes nothing along
	Expected expectation `json:"expected"`
	// Announced is the last routine of this host. It outlasts the schedule, and so tells a host whose owner has turned
	// that off from a new card that never had one.
	Announced hostSchedule `json:"announced,omitzero"`
}

// reconciled returns the memory of the host node, whose backups own describes. own may be nil.
func (m storedExpectation) reconciled(node string, own *api.BackupWriter, now time.Time, random uint16) storedExpectation {
	expected := m.Expected.Routine
	actual := scheduleOf(own)
	if isScheduled(own) {
		// Another writer's routine gives way only to news, or the two would replace each other without end.
		if actual != expected && (actual != m.Announced || expected.Node == "" || expected.Node == node) {
			m.Expected = m.Expected.followedBy(actual, now, random)
		}
		m.Announced = actual
		return m
	}
	turnedOff := m.Announced.Node == node || (own != nil && own.Folder != "")
	if turnedOff && expected.Node == node {
		m.Expected = m.Expected.followedBy(hostSchedule{}, now, random)
	}
	return m
}

// missingWriter describes the expected writer while no host reports a schedule; otherwise it returns nil. answers has an entry
// for each member that can tell of its backups, which is nil if it has none. removed is about the expected writer.
func (e expectation) missingWriter(answers map[string]*api.BackupWriter, removed bool, now time.Time) *api.BackupWriter {
	r := e.Routine
	if r.Node == "" {
		return nil
	}
	for _, w := range answers {
		if isScheduled(w) {
			return nil
		}
	}
	own, answered := answers[r.Node]
	if own != nil && (own.Folder != "" || (own.Newest != nil && own.Newest.At.Unix() == r.At)) {
		return nil // it has its settings or its records, so it was turned off, and that news is on its way
	}
	w := &api.BackupWriter{Node: r.Node, Folder: r.Folder, Every: r.Every.Seconds()}
	since := time.Unix(e.Changed, 0)
	if r.File != "" {
		w.Newest = &api.Backup{
			Node:      r.Node,
			File:      r.File,
			At:        time.Unix(r.At, 0).UTC(),
			Bytes:     r.Bytes,
			Encrypted: r.Encrypted,
		}
		since = w.Newest.At
	}
	if own != nil && own.Newest != nil && (w.Newest == nil || own.Newest.At.After(since)) { // written by hand on the new card
		w.Newest = own.Newest
	}
	setUp := "`sudo relevo backup " + r.Folder + " --nightly`"
	switch {
	case answered:
		w.Missing = api.WriterUnconfigured
		warnStopped(w, api.CodeBackupStoppedUnconfigured, "is back without its backup settings", "mount the backup disk on "+r.Node+", and type "+setUp+" there", now)
	case removed:
		w.Missing = api.WriterRemoved
		warnStopped(w, api.CodeBackupStoppedRemoved, "is no longer a member", "mount a backup disk on the master or a standby, and type "+setUp+" there", now)
	default:
		w.Missing = api.WriterAway
		if now.Sub(since) > r.Every+dueGrace {
			warnStopped(w, api.CodeBackupStopped, "is out of service, and a backup is overdue", "bring "+r.Node+" back, or type "+setUp+" on the master or a standby with a backup disk", now)
		}
	}
	return w
}

// warnStopped gives a missing writer its problem. state continues a sentence that begins with its name.
func warnStopped(w *api.BackupWriter, code api.Code, state, do string, now time.Time) {
	last := "no good one is known"
	if b := w.Newest; b != nil {
		last = fmt.Sprintf("the last known good one is %s on %s, %s old", b.File, w.Node, ageInWords(now.Sub(b.At)))
	}
	w.Problems = []api.Problem{{
		Severity: api.Warning,
		Code:     code,
		Values:   api.Values{Node: w.Node, Name: w.Folder},
		What:     "backups have stopped: " + w.Node + " " + state,
		Why:      last,
		Do:       do + "; to do without scheduled backups, type `sudo relevo backup forget`",
	}}
}
