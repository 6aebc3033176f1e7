package controlplane

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/systemd"
)

// lingering is a systemd whose units take a second to stop.
type lingering struct{ *fake }

func (l lingering) Stop(ctx context.Context, unit string) error {
	time.Sleep(time.Second)
	return l.fake.Stop(ctx, unit)
}

// TestOnlyTheAPIServerIsHurried: a datastore gets the time that it needs.
func TestOnlyTheAPIServerIsHurried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, f := setup(t)
		u.cfg.Manager = lingering{f}
		u.cfg.Exec = func(_ context.Context, unit string) (systemd.Exec, error) {
			return systemd.Exec{Path: map[string]string{"a.service": "/bin/kine", "b.service": "/bin/kube-apiserver"}[unit]}, nil
		}
		if err := u.Stop(t.Context()); err != nil || !slices.Equal(f.calls, []string{"kill b.service", "stop b.service", "stop a.service"}) {
			t.Errorf("%v (%v)", f.calls, err)
		}
	})
}
