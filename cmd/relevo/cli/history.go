package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newHistoryCommand(a *App) *cobra.Command {
	cmd := QueryCommand[api.History]{
		Use:   "history",
		Short: "List failovers and switchovers, newest first",
		Long: "List failovers, switchovers, moves of data, and what became of the pods of lost hosts, newest first.\n" +
			"With --audit, list the merged audit log of all members: requests (including refused and\n" +
			"denied ones), credentials, terms and votes.",
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.History, error) { return c.History(ctx) },
		Show: func(p *Printer, h api.History, _ []string) { showHistory(p, h) },
	}.Command(a)
	audit := QueryCommand[api.Audit]{
		Use:  "history",
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Audit, error) { return c.Audit(ctx) },
		Show: func(p *Printer, v api.Audit, _ []string) { showAudit(p, v) },
	}.Command(a)
	var who bool
	cmd.Flags().BoolVar(&who, "audit", false, "show the audit log: who did what, and from where")
	terms := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !who {
			return terms(cmd, args)
		}
		for _, f := range []string{"output", "watch"} {
			if err := audit.Flags().Set(f, cmd.Flag(f).Value.String()); err != nil {
				return err
			}
		}
		audit.SetContext(cmd.Context())
		return audit.RunE(audit, args)
	}
	return cmd
}

func showAudit(p *Printer, v api.Audit) {
	if len(v.Records) == 0 {
		p.Text("Nothing has been recorded yet.")
	}
	var rows [][]Span
	for _, r := range v.Records {
		what := Span{Text: r.Outcome}
		if r.Outcome != api.Carried {
			what.Colour = Yellow
		}
		rows = append(rows, []Span{{Text: r.At.Local().Format(time.DateTime)}, {Text: r.Node}, {Text: Dash(r.By)}, {Text: Dash(r.From)}, {Text: r.Action}, {Text: Dash(r.Target)}, what, {Text: r.Why}})
	}
	if len(rows) > 0 {
		p.Table([]string{"TIME", "AT", "BY", "FROM", "ACTION", "TARGET", "OUTCOME", "WHY"}, rows)
	}
	for _, f := range v.Failed {
		p.Text("no answer from %s", f)
	}
}

const noMasterYet = "This cluster has had no master yet."

func showHistory(p *Printer, h api.History) {
	if len(h.Changes) == 0 {
		p.Text(noMasterYet)
		return
	}
	digits := 2 // of the longest term
	for _, c := range h.Changes {
		digits = max(digits, len(fmt.Sprint(c.Term)))
	}
	indent := strings.Repeat(" ", len("term ")+digits+1)
	events := sideEvents(p, h, indent)
	for i, c := range h.Changes {
		if i > 0 {
			p.Line()
		}
		for len(events) > 0 && events[0].at.After(c.At) {
			events[0].show()
			p.Line()
			events = events[1:]
		}
		how := ""
		switch {
		case c.Automatic:
			how = ", automatic"
		case c.By != "":
			how = ", requested by " + c.By
		case c.Previous != "":
			how = ", planned"
		}
		what := " became master"
		if c.Previous != "" && c.Previous != c.Holder {
			what = " took over from " + c.Previous
		}
		p.Line(Span{Bold, fmt.Sprintf("term %-*d ", digits, c.Term)}, Span{Bold, c.Holder}, Span{Text: what + ", "},
			Span{Text: c.At.In(p.Now.Location()).Format("2006-01-02 15:04:05") + " (" + p.Since(c.At) + " ago)" + how})
		if c.Reason != "" {
			p.Text(indent+"%s", c.Reason)
		}
		for _, n := range c.Notes {
			p.Text(indent+"- %s", n)
		}
		var steps []string
		for _, s := range c.Steps {
			t := s.Name + " " + seconds(s.Seconds)
			if s.Error != "" {
				t += " failed: " + s.Error
			}
			steps = append(steps, t)
		}
		if len(steps) > 0 {
			p.Text(indent+"steps: %s", strings.Join(steps, ", "))
		}
	}
	for _, event := range events {
		p.Line()
		event.show()
	}
}

// sideEvent is an entry of the history that is no change of master.
type sideEvent struct {
	at   time.Time
	show func()
}

// sideEvents returns the losses and the moves, newest first.
func sideEvents(p *Printer, h api.History, indent string) (events []sideEvent) {
	for _, loss := range h.Losses {
		events = append(events, sideEvent{loss.At, func() { showLoss(p, loss, indent) }})
	}
	for _, move := range h.Moves {
		events = append(events, sideEvent{move.At, func() { showDataMove(p, move, indent) }})
	}
	slices.SortStableFunc(events, func(a, b sideEvent) int { return b.at.Compare(a.at) })
	return events
}

func showDataMove(p *Printer, move api.Move, indent string) {
	how := move.Verb.Noun()
	if !move.LastHeard.IsZero() {
		how = "automatic " + how
	}
	if !move.Copied.IsZero() {
		how += ", with its copy of " + move.Copied.In(p.Now.Location()).Format(time.DateTime)
	}
	p.Line(Span{Bold, fmt.Sprintf("%-*s%s", len(indent), "moved", api.AppTitle(move.Name))},
		Span{Text: fmt.Sprintf(" from %s to %s, %s (%s ago)", move.From, move.To, move.At.In(p.Now.Location()).Format(time.DateTime), p.Since(move.At))})
	p.Text(indent+"%s", how)
}

func showLoss(p *Printer, loss api.HostLoss, indent string) {
	at := loss.At.In(p.Now.Location()).Format(time.DateTime)
	what := "its pods left the endpoints"
	if loss.DiskFailed {
		what = "its disk failed"
	}
	p.Line(Span{Bold, fmt.Sprintf("%-*s%s", len(indent), "lost", loss.Node)}, Span{Text: ": " + what + ", " + at + " (" + p.Since(loss.At) + " ago)"})
	switch {
	case !loss.BackAt.IsZero():
		p.Text(indent+"- pods replaced: %d; their services were back %s later", loss.Replaced, seconds(loss.BackAt.Sub(loss.At).Seconds()))
	case loss.Replaced > 0:
		p.Text(indent+"- pods replaced: %d; not all their services were seen ready: `kubectl get pods -A` shows them", loss.Replaced)
	}
	fate := "was not replaced"
	if !loss.FencedAt.IsZero() {
		fate = "waited for the fence"
		p.Text(indent+"- fenced at %s: all its pods were deleted, and it was silenced until its next boot", loss.FencedAt.In(p.Now.Location()).Format(time.TimeOnly))
	}
	for _, kept := range loss.Kept {
		p.Text(indent+"- %s %s: it %s", kept.Pod, fate, kept.Why)
	}
}
