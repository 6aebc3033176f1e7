package readiness

import (
	"context"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/systemd"
)

// The real parts of a host have every ability that the code looks for at run time. Without one, an
// inspection would be skipped without a word.
var (
	_ positioner                              = (*host.Dataset)(nil)
	_ spaceChecker                            = (*host.Dataset)(nil)
	_ copyInspector                           = (*controlplane.Inspector)(nil)
	_ interface{ Run(context.Context) error } = (*replica.Source)(nil)
	_ interface {
		ResetFailed(ctx context.Context, unit string) error
	} = (*systemd.Manager)(nil)
)

func TestRealAPIInspected(t *testing.T) {
	if _, ok := host.NewAPI(config.API{}, "n1").(apiServer); !ok {
		t.Error("the API of this host cannot be inspected")
	}
}
