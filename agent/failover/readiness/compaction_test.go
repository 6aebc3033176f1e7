package readiness

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestStuck: only a mark that stays where an older release put it, for longer than
// kine takes to compact, asks for a restart.
func TestStuck(t *testing.T) {
	const gap = 2 * kine.Gap
	at := func(mark, head int64) revlog.Position {
		return revlog.Position{Head: head, Compact: mark, Notes: revlog.Notes{Forks: []revlog.Fork{{Term: 2, From: 7, Gap: kine.Gap}, {Term: 3, From: kine.Gap + 7, Gap: gap}}}}
	}
	never := revlog.Position{Head: gap + 5000, Compact: gap}
	for _, tt := range []struct {
		name  string
		seen  []revlog.Position // every ten minutes
		stuck bool
	}{
		{"it stands", []revlog.Position{at(gap, gap+5000), at(gap, gap+9000), at(gap, gap+9000)}, true},
		{"not for long", []revlog.Position{at(gap, gap+5000), at(gap, gap+9000)}, false},
		{"there is little to compact", []revlog.Position{at(gap, gap+900), at(gap, gap+950), at(gap, gap+999)}, false},
		{"compacted at last", []revlog.Position{at(gap, gap+5000), at(gap, gap+9000), at(gap+8000, gap+9000)}, false},
		{"where this release puts it", []revlog.Position{at(gap-1, gap+5000), at(gap-1, gap+9000), at(gap-1, gap+9999)}, false},
		{"never promoted", []revlog.Position{never, never, never}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var c compactionWatch
			stuck := false
			for i, p := range tt.seen {
				stuck = c.observe(p, lease.Time(i+1)*10*time.Minute)
			}
			if stuck != tt.stuck {
				t.Errorf("%v, want %v", stuck, tt.stuck)
			}
		})
	}
}

// TestIsUncompacted: the mark of the first release is recognized in a real datastore.
func TestIsUncompacted(t *testing.T) {
	d, ctx := &host.Dataset{Path: filepath.Join(t.TempDir(), "state.db")}, t.Context()
	w := kinetest.New(t, d.Path, false)
	w.Put("/registry/ours", "ours")
	if err := w.DB.Close(); err != nil { // kine.Bump refuses a database that is open
		t.Fatal(err)
	}
	b, err := kine.Bump(ctx, d.Path, 2, kine.Gap)
	if err != nil {
		t.Fatal(err)
	}
	w = kinetest.New(t, d.Path, false)
	for i := range 2 * neverCompactedRevisions {
		w.Put("/registry/leases/a", fmt.Sprint(i))
	}
	for mark, want := range map[int64]bool{b.To - 1: false, b.To: true} {
		w.Exec(`UPDATE kine SET prev_revision = ? WHERE name = ?`, mark, revlog.CompactKey)
		if p, err := d.OwnPosition(ctx); err != nil || isUncompacted(p) != want {
			t.Errorf("with the mark at %d: %+v, %v", mark-b.To, p, err)
		}
	}
}
