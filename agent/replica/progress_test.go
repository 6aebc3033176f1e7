package replica

import (
	"context"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestProgress: a replica knows its last lasting write, and how far the master had answered, also after a power cut.
func TestProgress(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	h := newHost(t, w, "home")
	cfg := config(t, getter(address(h)))
	cfg.JournalDir = t.TempDir()
	f := NewFollower(cfg)
	defer run(t, f.Run)()
	follow := func(key string) (revision int64) {
		revision = w.Put(key, "1")
		await(t, f, key, func(p Position) bool { return p.Revision == revision && p.Complete })
		return revision
	}
	check := func(when string, lasting, answered int64) {
		t.Helper()
		noError(t, f.runBetweenFrames(t.Context(), f.commit))
		for _, p := range []Position{f.Position(), restart(t, killed(t, f))} {
			if p.Lasting != lasting || p.Answered != answered {
				t.Errorf("%s: got %+v, want the lasting write %d, and %d answered", when, p, lasting, answered)
			}
		}
	}
	first := follow("/registry/secrets/default/first")
	h.src.SetAnswered(first)
	second := follow("/registry/secrets/default/second")
	check("a write is under way", second, first)
	h.src.SetAnswered(second)
	follow("/registry/leases/kube-node-lease/n1")
	check("after a Lease", second, second)
	h.src.SetAnswered(0)
	follow("/registry/events/default/e")
	check("without the gate", second, 0)

	// The previous release adds rows, and leaves the note as it is.
	head := w.Head() + 1
	noError(t, f.runBetweenFrames(t.Context(), func(ctx context.Context) error {
		noError(t, f.copy.Apply(ctx, []revlog.Row{{ID: head, Name: "/registry/secrets/default/third"}}))
		return f.copy.Commit(ctx)
	}))
	if p := restart(t, killed(t, f)); p.Lasting != head || p.Answered != 0 {
		t.Errorf("with an outdated note: %+v", p)
	}
}
