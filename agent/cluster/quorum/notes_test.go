package quorum

import (
	"errors"
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// TestWordingIsStored pins the sentences that are in the histories of all releases.
func TestWordingIsStored(t *testing.T) {
	for _, c := range [][2]string{
		{lease.RenewedNote("n1", 7504*time.Millisecond), "n1: renewed 7.5s ago"},
		{lease.LastWriteNote("n1", 61*time.Second), "n1: could last write 1m1s ago"},
		{lease.ReadyNotePrefix("n2", 102), "n2: ready, revision 102,"},
		{lease.LosslessNote("n2"), "no acknowledged write is lost, since n2 has each"},
		{lease.LastingNote("n2"), "no acknowledged write is lost but Leases and Events, since n2 has each"},
		{lease.PossibleLossPart, "the last writes may be lost, since "},
		{lease.ReleasedPart, " gave the term back"},
		{PromotionNote("n2", 2500*time.Millisecond, RestoreStep+" 1s"), "n2 promoted in 2.5s: restore 1s"},
		{EqualReplicasNote(102, []string{"n2", "n3"}), "stopped at revision 102 with equal replicas on n2 n3"},
		{RestoredReason("a backup"), "restored a backup"},
		{RestoreAskedReason("ann", "a backup"), "restore asked for by ann: a backup"},
		{NoStandbyCompleteReason("x", "n1", errors.New("timeout")), "x; no standby has everything, so n1 goes on: timeout"},
		{LeftReason(""), "it left the cluster"},
		{LeftReason("new card"), "it left the cluster: new card"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, but histories hold %q", c[0], c[1])
		}
	}
}

func TestNotesAreRead(t *testing.T) {
	c := Change{Holder: "n2", Previous: "n1", Notes: []string{
		"n1: renewed 7.5s ago", "n2: ready, revision 7, lag 0s", "no acknowledged write is lost, since n2 has each",
		"n2 promoted in 2.5s: units 100ms, readyz 2.4s",
	}}
	silence, _ := c.SilentFor()
	took, _ := c.PromotedIn()
	if silence != 7500*time.Millisecond || took != 2500*time.Millisecond || c.NoteOn("n2") != c.Notes[1] || c.NoteOn("n") != "" {
		t.Errorf("silent for %v, promoted in %v, note %q", silence, took, c.NoteOn("n2"))
	}
	if !c.KeptAllWrites() || !c.KeptLastingWrites() || c.IsRestore() {
		t.Errorf("%q is a lossless failover", c.Notes)
	}
	c.Notes = []string{"n1: renewed 1s ago", "n1: could last write 40s ago", lease.LastingNote("n2"), lease.LosslessNote("n3")}
	if silence, _ = c.SilentFor(); silence != 40*time.Second || c.KeptAllWrites() || !c.KeptLastingWrites() {
		t.Errorf("%q: silent for %v, kept all writes: %v", c.Notes, silence, c.KeptAllWrites())
	}
	if _, promoted := c.PromotedIn(); promoted {
		t.Errorf("%q has no promotion", c.Notes)
	}
}

func TestReasonsAreRead(t *testing.T) {
	// The first wording is that of release 1.
	for _, reason := range []string{"x; nobody has everything, so n1 goes on: timeout", "x; no standby has everything, so n1 goes on: timeout"} {
		if cause, _ := (Change{Holder: "n1", Reason: reason}).NoStandbyComplete(); cause != "timeout" {
			t.Errorf("%q gives %q", reason, cause)
		}
	}
	if why, left := HasLeft("it left the cluster: new card"); !left || why != "new card" {
		t.Errorf("left: %v, %q", left, why)
	}
	for _, c := range []struct {
		reason, note string
		restore      bool
	}{
		{"restored a backup, on n2", "", true},
		{"n2 gave the term back: restore asked for by ann: a backup", "", true},
		{"n1 did not renew its lease for 8s; asked for by ann", "n2 promoted in 3s: restore 1s, units 2s", true},
		{"n1 gave the term back: switchover asked for by ann: restored the disk", "n2 promoted in 3s: units 2s, restore 1s", false},
	} {
		if got := (Change{Holder: "n2", Reason: c.reason, Notes: []string{c.note}}).IsRestore(); got != c.restore {
			t.Errorf("%q with %q: restore is %v", c.reason, c.note, got)
		}
	}
}
