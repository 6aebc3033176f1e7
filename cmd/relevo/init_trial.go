package main

import (
	"context"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/config"
)

// tryControlPlane refuses a control plane that runs here and that relevo could not check, copy or move.
func (f *initFlags) tryControlPlane(ctx context.Context, p *setup) error {
	c := p.existing
	if c == nil {
		var err error
		if c, err = config.Parse(strings.NewReader(p.configText("trial", "trial")), "the proposed configuration"); err != nil {
			return err
		}
	}
	if c.Candidate == nil || f.try == nil {
		return nil
	}
	if err := f.try(ctx, c); err != nil {
		return fmt.Errorf("%w\nCorrect that, and run this command again; to create a cluster in which this host only votes, use --vote-only", err)
	}
	return nil
}
