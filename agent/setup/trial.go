package setup

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/config"
)

// tryControlPlane refuses a control plane that runs here and that relevo could not check, copy or move.
func (f *Init) tryControlPlane(ctx context.Context, p *target) error {
	c := p.existing
	if c == nil {
		var err error
		if c, err = config.ParseEdited([]byte(p.configText("trial", "trial")), p.Config); err != nil {
			return fmt.Errorf("the proposed configuration is not valid: %w", err)
		}
	}
	if c.Candidate == nil || f.Try == nil {
		return nil
	}
	if err := f.Try(ctx, c); err != nil {
		return fmt.Errorf("%w\nCorrect that, and run this command again; to create a cluster in which this host only votes, use --vote-only", err)
	}
	return nil
}
