package takeover

import (
	"context"
	"path/filepath"
	"testing"
)

// backup becomes the copy of a host, from the master of term 1.
type backup struct{ *host }

func (b backup) BecomeCopy(context.Context, uint64) (string, error) {
	err := b.do("restore")
	if err == nil {
		b.term = 1
	}
	return "restored it", err
}

// TestRestore cuts a restore off at each step. The next process knows nothing of it, takes its own datastore for the
// newest, and serves either that or all of the backup.
func TestRestore(t *testing.T) {
	const start = "leave standby, begin 2, start, readyz, canary"
	for _, tt := range []struct {
		fails string
		gone  bool // the datastore is aside then
		then  string
	}{
		{"", false, start},
		{"restore", false, "bump 1→2, " + start},
		{"verify", false, "bump 1→2, " + start},
		{"aside 2", true, whole}, // the power went after the rename
		{"install 2", true, "verify, install 2, bump 1→2, " + start},
		{"bump 1→2", false, "bump 1→2, " + start},
	} {
		path, h := filepath.Join(t.TempDir(), "journal"), &host{}
		master := newTakeover(t, path, h)
		if _, err := master.Promote(t.Context(), 1, true); err != nil {
			t.Fatal(err)
		}
		h.did, h.fail = nil, tt.fails
		master.PlanRestore(2, backup{h})
		steps, err := master.Promote(t.Context(), 2, true)
		if (err != nil) != (tt.fails != "") || err == nil && (h.done() != "restore, "+whole || steps[0].Did != "restored it") || master.RestorePlanned(2) {
			t.Errorf("when %q fails: %v, after %s", tt.fails, err, h.done())
		}
		h.did, h.fail, h.gone = nil, "", tt.gone
		if _, err := newTakeover(t, path, h).Promote(t.Context(), 2, true); err != nil || h.done() != tt.then {
			t.Errorf("after %q has failed: %v\n got %s\nwant %s", tt.fails, err, h.done(), tt.then)
		}
	}
}

// TestRestoreOtherTerm: a restore that did not get its term never happens in a later one.
func TestRestoreOtherTerm(t *testing.T) {
	h := &host{term: 1}
	standby := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h)
	standby.PlanRestore(1, backup{h})
	if _, err := standby.Promote(t.Context(), 2, false); err != nil || h.done() != whole {
		t.Errorf("%v: %s", err, h.done())
	}
}
