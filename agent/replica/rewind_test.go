package replica

import (
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestRewind: a standby keeps its replica until the master has accepted that its datastore went back.
func TestRewind(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Put("/registry/a", "1")
	newest := w.Put("/registry/b", "1")
	h := newHost(t, w, "home")
	f := NewFollower(config(t, getter(address(h))))
	run(t, f.Run)
	await(t, f, "the head", fresh(w))

	w.Exec(`DELETE FROM kine WHERE id = ?`, newest)
	await(t, f, "the refusal", func(p Position) bool { return strings.Contains(p.Err, errRewound.Error()) })
	if p := f.Position(); !h.src.Rewound() || p.Revision != newest {
		t.Fatalf("rewound: %v, %+v", h.src.Rewound(), p)
	}
	h.src.AcceptRewind()
	await(t, f, "the older head", fresh(w))
}
