package command

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// Proposal is the part of a command that shows a plan and asks before it acts.
type Proposal struct {
	*cli.App
	DryRun, yes bool
}

// NewProposal gives cmd the flags of a Proposal.
func NewProposal(a *cli.App, cmd *cobra.Command) *Proposal {
	p := &Proposal{App: a}
	cmd.Flags().BoolVar(&p.DryRun, "dry-run", false, "show the plan, and change nothing")
	cmd.Flags().BoolVarP(&p.yes, "yes", "y", false, "do not ask")
	return p
}

// NotBegun ends a command that has only shown its plan.
func (p *Proposal) NotBegun(obstacles []string) error {
	if len(obstacles) > 0 && !p.DryRun {
		return errors.New("nothing was changed: correct that, and type the command again")
	}
	if len(obstacles) > 0 {
		p.Code = cli.ExitDegraded
	}
	return nil
}

// Agreed asks, and returns an error unless the answer is yes. If something is lost, the proposal is no.
func (p *Proposal) Agreed(cmd *cobra.Command, loses bool) error {
	d := p.Dialogue(cmd)
	ask, question := d.Agreed, "Go ahead"
	if loses {
		ask, question = d.Insisted, "Go ahead, and accept that loss"
	}
	if yes, err := ask(question); err != nil || !yes {
		return cmp.Or(err, errors.New("nothing was changed: run the command again to see the plan, or with --help for other choices"))
	}
	return nil
}

// ErrNoPlan means that the answer to an order lacks the plan that its verb always has.
var ErrNoPlan = errors.New("the agent has answered without a plan: `sudo systemctl restart relevo` starts the installed one")

// OrderPlanned gives an order that answers with a plan.
func OrderPlanned(ctx context.Context, c *api.Client, o api.Order) (api.Done, error) {
	done, err := c.Do(ctx, o)
	if err == nil && done.Job == nil && done.App == nil {
		err = ErrNoPlan
	}
	return done, err
}

// AgentPatience is how long the agent may be away. It restarts when its board becomes a candidate.
const AgentPatience = 3 * time.Minute
