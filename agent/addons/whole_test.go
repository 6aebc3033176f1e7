package addons_test

import (
	"context"
	"testing"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/addons"
	"relevo.dev/relevo/test/testcluster"
)

// The tests of this package run whole agents with all add-ons. They begin with run, runSerial or founded, in place of
// the functions of package whole.

// hostAddons is what the add-ons use of a board.
type hostAddons struct {
	host  *testcluster.Host
	steps testSteps
	stick testStick
}

func (a *hostAddons) Wire(c *agent.Core) {
	backup := func(ctx context.Context, addData bool) error { return writeBackup(ctx, a.host, addData) }
	addons.Components(addons.Overrides{Steps: &a.steps, BackupJob: backup})(c)
}

func addonsOf(h *testcluster.Host) *hostAddons { return h.Addons().(*hostAddons) }

func runSerial(t *testing.T, names string, f func(*testing.T, *testcluster.World)) {
	testcluster.RunSerial(t, names, func(t *testing.T, w *testcluster.World) {
		w.NewAddons = func(h *testcluster.Host) testcluster.Addons { return &hostAddons{host: h} }
		f(t, w)
	})
}

func run(t *testing.T, names string, f func(*testing.T, *testcluster.World)) {
	t.Parallel()
	runSerial(t, names, f)
}

func founded(t *testing.T, names string, f func(*testing.T, *testcluster.World)) {
	run(t, names, func(t *testing.T, w *testcluster.World) {
		w.Found()
		f(t, w)
	})
}
