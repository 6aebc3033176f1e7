package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func newHistoryCommand(a *App) *cobra.Command {
	var withAudit bool
	cmd := QueryCommand[any]{
		Use:   "history",
		Short: "List failovers and switchovers, newest first",
		Long: "List failovers, switchovers, moves of data, and what became of the pods of lost hosts, newest first.\n" +
			"With --audit, list the merged audit log of all members: requests (including refused and\n" +
			"denied ones), credentials, terms and votes.",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (any, error) {
			if withAudit {
				return c.Audit(ctx)
			}
			return c.History(ctx)
		},
		Show: func(p *Printer, answer any, _ []string) {
			switch answer := answer.(type) {
			case api.Audit:
				showAudit(p, answer)
			case api.History:
				showGaps(p, answer.Gaps)
				showHistory(p, answer)
			}
		},
	}.Command(a)
	cmd.Flags().BoolVar(&withAudit, "audit", false, "show who did what, and from where")
	return cmd
}

func showAudit(p *Printer, audit api.Audit) {
	if len(audit.Records) == 0 {
		p.Text("Nothing has been recorded yet.")
	}
	var rows [][]Span
	for _, r := range audit.Records {
		outcome := Span{Text: r.Outcome}
		if r.Outcome != api.Carried {
			outcome.Colour = Yellow
		}
		rows = append(rows, []Span{{Text: r.At.Local().Format(time.DateTime)}, {Text: r.Node}, {Text: Dash(r.By)},
			{Text: Dash(r.From)}, {Text: r.Action}, {Text: Dash(r.Target)}, outcome, {Text: r.Why}})
	}
	if len(rows) > 0 {
		p.Table([]string{"TIME", "AT", "BY", "FROM", "ACTION", "TARGET", "OUTCOME", "WHY"}, rows)
	}
	for _, f := range audit.Failed {
		p.Text("no answer from %s", f)
	}
}

// gapTitles says what each gap in the history leaves out.
var gapTitles = map[api.Part]string{
	api.PartChanges: "The newest changes of master may be missing",
	api.PartLosses:  "The times at which hosts were lost are left out, since only a master has their record",
	api.PartMoves:   "Moves and failovers of data are missing, since only a master has their record",
}

func showGaps(p *Printer, gaps []api.Gap) {
	for _, gap := range gaps {
		p.Line(Span{Yellow, cmp.Or(gapTitles[gap.Part], "A part is missing")}, Span{Text: ": " + gap.Why})
	}
	if len(gaps) > 0 {
		p.Line()
	}
}

const noMasterYet = "This cluster has had no master yet."

// showHistory writes the changes of master, merged with the lost hosts and the moves of data, newest first.
func showHistory(p *Printer, history api.History) {
	if len(history.Changes) == 0 {
		p.Text(noMasterYet)
		return
	}
	termDigits := 2
	for _, change := range history.Changes {
		termDigits = max(termDigits, len(fmt.Sprint(change.Term)))
	}
	indent := strings.Repeat(" ", len("term ")+termDigits+1)
	events := sideEvents(p, history, indent)
	for i, change := range history.Changes {
		if i > 0 {
			p.Line()
		}
		for len(events) > 0 && events[0].at.After(change.At) {
			events[0].show()
			p.Line()
			events = events[1:]
		}
		showMasterChange(p, change, termDigits, indent)
	}
	for _, event := range events {
		p.Line()
		event.show()
	}
}

// showMasterChange writes one change of master: a headline with the term padded to termDigits, and then the reason
// and the steps, each after indent.
func showMasterChange(p *Printer, c api.Change, termDigits int, indent string) {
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
	p.Line(Span{Bold, fmt.Sprintf("term %-*d ", termDigits, c.Term)}, Span{Bold, c.Holder}, Span{Text: what + ", "},
		Span{Text: formatMoment(p, c.At) + how})
	if c.Reason != "" {
		p.Text(indent+"%s", c.Reason)
	}
	for _, remark := range c.Notes {
		p.Text(indent+"- %s", remark)
	}
	var steps []string
	for _, step := range c.Steps {
		steps = append(steps, step.Name+" "+formatSeconds(step.Seconds)+withPrefix(" failed: ", step.Error))
	}
	if len(steps) > 0 {
		p.Text(indent+"steps: %s", strings.Join(steps, ", "))
	}
}

// formatMoment returns the local date and time of t, and its age: "2026-05-01 12:00:00 (3m ago)".
func formatMoment(p *Printer, t time.Time) string {
	return t.In(p.Now.Location()).Format(time.DateTime) + " (" + p.Since(t) + " ago)"
}

// sideEvent is an entry of the history that is no change of master.
type sideEvent struct {
	at   time.Time
	show func()
}

// sideEvents returns the history's lost hosts and moves of data, newest first. Each writes itself to p when shown.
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

var moveWords = map[api.MoveKind]string{
	api.MovePlanned:  "planned move",
	api.MoveFailover: "automatic failover",
	api.MoveLost:     "failover after its host was declared off",
	api.MoveRestore:  "restore",
	api.MoveBackup:   "restore from a backup",
	api.MoveAside:    "restore from data that had been put aside",
	api.MoveReturn:   "automatic return, since its pods did not start after a failover",
}

// showDataMove writes the history's entry for an application whose data moved to another host.
func showDataMove(p *Printer, move api.Move, indent string) {
	how := cmp.Or(moveWords[move.Kind], move.Verb.Noun())
	if !move.Copied.IsZero() {
		how += ", with its data of " + move.Copied.In(p.Now.Location()).Format(time.DateTime)
	}
	p.Line(Span{Bold, fmt.Sprintf("%-*s%s", len(indent), "moved", api.AppTitle(move.Name))},
		Span{Text: fmt.Sprintf(" from %s to %s, %s", move.From, move.To, formatMoment(p, move.At))})
	p.Text(indent+"%s", how)
}

// showLoss writes the history's entry for a lost host: when it was lost, and what became of its pods.
func showLoss(p *Printer, loss api.HostLoss, indent string) {
	what := "its pods left the endpoints"
	if loss.DiskFailed {
		what = "its disk failed"
	}
	p.Line(Span{Bold, fmt.Sprintf("%-*s%s", len(indent), "lost", loss.Node)}, Span{Text: ": " + what + ", " + formatMoment(p, loss.At)})
	switch {
	case !loss.BackAt.IsZero():
		p.Text(indent+"- pods replaced: %d; their services were back %s later",
			loss.Replaced, formatSeconds(loss.BackAt.Sub(loss.At).Seconds()))
	case loss.Replaced > 0:
		p.Text(indent+"- pods replaced: %d; not all their services were seen ready: `kubectl get pods -A` shows them", loss.Replaced)
	}
	fate := "was not replaced"
	if !loss.FencedAt.IsZero() {
		fate = "waited for the fence"
		p.Text(indent+"- fenced at %s: all its pods were deleted, and it was silenced until its next boot",
			loss.FencedAt.In(p.Now.Location()).Format(time.TimeOnly))
	}
	for _, kept := range loss.Kept {
		p.Text(indent+"- %s %s: it %s", kept.Pod, fate, kept.Why)
	}
}
