package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/lost"
)

func newDiffLostCommand(a *App) *cobra.Command {
	options := diffLost{format: FormatTable, configPath: config.DefaultPath}
	cmd := &cobra.Command{
		Use:   "diff-lost [TERM]",
		Short: "List the changes that a failover lost",
		Long: "List what a failover lost: the changes that the old master had accepted, and that the new\n" +
			"one never got. For each object it shows the present state, and what to do. TERM is the new\n" +
			"master's term; without it, list the failovers that lost something. Run it as root on the\n" +
			"former master, once that is a standby: it keeps its datastores of the last two terms.\n" +
			"`relevo status` names the host and the term.\n\n" +
			"Nothing is changed. Exit code 3 if something was lost.",
		Args: func(cmd *cobra.Command, args []string) (err error) {
			if err := cobra.MaximumNArgs(1)(cmd, args); err != nil || len(args) == 0 {
				return err
			}
			if options.term, err = strconv.ParseUint(args[0], 10, 64); err != nil || options.term == 0 {
				return fmt.Errorf("TERM must be a number such as 7, not %q; `relevo history` lists the terms", args[0])
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&options.configPath, "config", options.configPath, "configuration `file`")
	cmd.Flags().StringVar(&options.writeDir, "write", "", "write the lost values into this new `directory`")
	cmd.Flags().BoolVar(&options.all, "all", false, "also list what Kubernetes writes for itself: leases, events")
	cmd.Flags().VarP(&options.format, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := config.LoadForPeople(options.configPath)
		if err != nil {
			return AsRoot(err)
		}
		if cfg.Candidate == nil {
			return errors.New("this host is no candidate, so it has no replica to compare a datastore with: run this on a candidate")
		}
		return options.run(cmd.Context(), a, host.DatastorePlaces(cfg))
	}
	return cmd
}

// diffLost holds the arguments of `relevo diff-lost`.
type diffLost struct {
	term       uint64 // 0 = none was given
	configPath string
	writeDir   string
	all        bool
	format     Format
}

// run prints the datastores that this host has kept or, given a term, the changes that were lost before that term.
func (d *diffLost) run(ctx context.Context, a *App, places lost.Places) error {
	if d.term == 0 && (d.writeDir != "" || d.all) {
		return errors.New("--write and --all need a TERM: `relevo diff-lost` without arguments lists the terms")
	}
	found, err := lost.Find(ctx, places)
	if err != nil {
		return AsRoot(err)
	}
	p := a.NewPrinter()
	var answer any
	if d.term == 0 {
		answer = d.listKept(p, found)
	} else if answer, err = d.diffTerm(ctx, a, p, found); answer == nil {
		return AsRoot(err)
	}
	return errors.Join(AsRoot(err), a.Print(d.format, answer, func(out *Printer) { out.Append(p) }))
}

// keptAnswer is the JSON or YAML output of `relevo diff-lost` without a term.
type keptAnswer struct {
	Against string      `json:"compared_with"`
	Terms   []uint64    `json:"promotions"`
	Kept    []keptEntry `json:"databases"`
}

type keptEntry struct {
	lost.Kept
	Lost  bool   `json:"lost"`
	Error string `json:"error,omitempty"`
}

// listKept writes a table of the earlier masters' datastores that this host keeps, and returns the same as data.
func (d *diffLost) listKept(p *Printer, found lost.Found) keptAnswer {
	answer := keptAnswer{Against: found.PresentPath, Terms: found.Terms, Kept: []keptEntry{}}
	var rows [][]Span
	for _, kept := range found.Kept {
		entry := keptEntry{Kept: kept, Lost: kept.HasLostWrites()}
		lostCell := Span{Text: "-"}
		switch {
		case kept.Err != nil:
			entry.Error = kept.Err.Error()
			lostCell = Span{Red, entry.Error}
		case entry.Lost && kept.LostWrites() > 0 && kept.Rewound:
			lostCell = Span{Yellow, describeLastChanges(kept.LostWrites()) + ", perhaps acknowledged: a disk went back in time"}
		case entry.Lost && kept.LostWrites() > 0:
			lostCell = Span{Yellow, describeLastChanges(kept.LostWrites())}
		}
		answer.Kept = append(answer.Kept, entry)
		term := "-"
		if kept.Term != 0 {
			term = fmt.Sprint(kept.Term)
		}
		rows = append(rows, []Span{{Text: term}, lostCell, {Text: kept.Path}})
	}
	if len(rows) == 0 {
		p.Text("This host keeps no data of an earlier master. Run this on the host that was the master before the failover.")
		return answer
	}
	p.Text("This host keeps the data of earlier masters. LOST is what the old one had stored and the new one lacked.")
	p.Text("Where `relevo history` says that no acknowledged write is lost, no client was told of it, unless `relevo status` has reported the loss.")
	p.Line()
	p.Table([]string{"NEW MASTER'S TERM", "LOST", "KEPT ON THIS HOST IN"}, rows)
	hasLostChanges := func(entry keptEntry) bool { return entry.Lost && entry.Err == nil && entry.LostWrites() > 0 }
	if i := slices.IndexFunc(answer.Kept, hasLostChanges); i >= 0 {
		p.Line()
		p.Text("Next: `sudo relevo diff-lost %d` lists the objects, and what to do about each.", answer.Kept[i].Term)
	}
	return answer
}

// describeLastChanges returns "the last change" or "the last n changes".
func describeLastChanges(n int64) string {
	if n == 1 {
		return "the last change"
	}
	return fmt.Sprintf("the last %d changes", n)
}

// lostAnswer is the JSON or YAML output of `relevo diff-lost TERM`.
type lostAnswer struct {
	Term    uint64        `json:"term"`
	Reports []lost.Report `json:"reports"`
}

// compareKept compares each kept datastore of d.term with the present one. A damaged datastore yields both a report
// and an error.
func (d *diffLost) compareKept(ctx context.Context, found lost.Found) (reports []lost.Report, errs []error) {
	for _, kept := range found.Kept {
		switch {
		case kept.Err != nil:
			errs = append(errs, fmt.Errorf("cannot compare %s, which was also kept: %w", kept.Path, kept.Err))
		case kept.Term == d.term:
			report, err := lost.Diff(ctx, found, kept, lost.Options{All: d.all})
			if err != nil {
				errs = append(errs, fmt.Errorf("compare %s with %s: %w", kept.Path, found.PresentPath, err))
			}
			if err == nil || errors.Is(err, lost.ErrDamaged) {
				reports = append(reports, report)
			}
		}
	}
	return reports, errs
}

// diffTerm writes the changes that were lost before d.term to p, saves them with --write, and sets the exit code. It
// can return a lostAnswer together with an error. The answer is nil if no datastore could be compared.
func (d *diffLost) diffTerm(ctx context.Context, a *App, p *Printer, found lost.Found) (any, error) {
	reports, errs := d.compareKept(ctx, found)
	if len(reports) == 0 {
		return nil, errors.Join(append([]error{d.noDatastoreError(found)}, errs...)...)
	}
	// If any datastore shows a loss, the reports that show none would mislead.
	if lossy := slices.DeleteFunc(slices.Clone(reports), func(r lost.Report) bool { return !r.HasLostWrites() }); len(lossy) > 0 {
		reports = lossy
	}
	for i := range reports {
		r := &reports[i]
		if d.writeDir != "" && r.HasLostWrites() {
			dir := d.writeDir
			if len(reports) > 1 {
				dir = fmt.Sprintf("%s-%d", strings.TrimRight(dir, "/"), i+1)
			}
			if err := lost.Write(ctx, r, dir); err != nil {
				errs = append(errs, err)
			} else {
				fmt.Fprintf(a.Stderr, "written to %s\n", dir)
			}
		}
		if len(r.Objects) > 0 || r.More > 0 {
			a.Code = ExitDegraded
		}
		if i > 0 {
			p.Line()
		}
		showLost(p, r, d.writeDir != "")
	}
	return lostAnswer{Term: d.term, Reports: reports}, errors.Join(errs...)
}

// noDatastoreError returns the error that explains why this host keeps no datastore for d.term.
func (d *diffLost) noDatastoreError(found lost.Found) error {
	if slices.Contains(found.Terms, d.term) {
		return fmt.Errorf("this host keeps no datastore from before term %d: run this on the host that was the master before that term "+
			"(`relevo history`); after a planned change that lost nothing, none is kept", d.term)
	}
	if slices.Contains(found.Terms, d.term+1) {
		return fmt.Errorf("nothing is known from before term %d: for what the master of that term has lost, name the next one: "+
			"`sudo relevo diff-lost %d`", d.term, d.term+1)
	}
	known := "it has only its present term"
	if len(found.Terms) > 0 {
		var terms []string
		for _, t := range found.Terms {
			terms = append(terms, fmt.Sprint(t))
		}
		known = "it has " + strings.Join(terms, ", ")
	}
	return fmt.Errorf("term %d is not in the history of %s: %s; if the term is newer, "+
		"wait until this host has copied the data of its master", d.term, found.PresentPath, known)
}

// showLost writes a report for an operator who has just lost data. saved means that --write has stored the values.
func showLost(p *Printer, r *lost.Report, saved bool) {
	if !r.HasLostWrites() || (r.LostWrites() == 0 && len(r.Objects)+len(r.RoutineWrites) == 0) {
		p.Text("The master of term %d began with all that this host has on its disk. "+
			"A write that reached no disk cannot show here: `relevo history` tells whether there may be one.", r.Term)
		return
	}
	if r.Rewound {
		p.Text("A master's datastore went back in time, so the master of term %d served without these changes. "+
			"This host still has them, in %s.", r.Term, r.Path)
	} else {
		p.Text("When the master of term %d took over, it lacked %s of the master before. This host still has the old data, in %s.",
			r.Term, describeLastChanges(r.LostWrites()), r.Path)
	}
	if len(r.Objects) > 0 {
		showLostObjects(p, r, saved)
	}
	if r.More > 0 {
		p.Text("%d more changes were lost, to objects beyond the first %d.", r.More, lost.DefaultLimit)
	}
	if len(r.RoutineWrites) > 0 {
		var parts []string
		for _, c := range r.RoutineWrites {
			parts = append(parts, fmt.Sprintf("%d to %s", c.Writes, cmp.Or(c.Resource, "others")))
		}
		p.Text("Not listed are changes that Kubernetes makes again by itself (%s); --all lists them.", strings.Join(parts, ", "))
	}
	if len(r.Objects) == 0 && r.More == 0 {
		p.Text("Nothing else was lost: there is nothing to do.")
	}
}

// showLostObjects writes a table of the objects whose changes were lost, and how to get their values back unless
// --write has saved them already.
func showLostObjects(p *Printer, r *lost.Report, saved bool) {
	var rows [][]Span
	hasLostValues := false
	for _, object := range r.Objects {
		change, state, advice := describeLostObject(object)
		hasLostValues = hasLostValues || object.Op == lost.Create || object.Op == lost.Update
		rows = append(rows, []Span{{Text: Dash(object.Resource)}, {Text: Dash(object.Namespace)}, {Text: object.Name},
			{Text: change}, {Text: state}, {Yellow, advice}})
	}
	p.Line()
	p.Table([]string{"RESOURCE", "NAMESPACE", "NAME", "LOST", "IN THE CLUSTER NOW", "WHAT TO DO"}, rows)
	p.Line()
	if !r.Rewound {
		p.Text("If `relevo history` says of term %d that no acknowledged write is lost, and `relevo status` has reported no loss, "+
			"no client was told that these changes succeeded.", r.Term)
	}
	if hasLostValues && !saved {
		p.Text("Use the files from which you made these objects, if you have them. "+
			"If not, `sudo relevo diff-lost %d --write lost` saves what was lost into the folder lost.", r.Term)
	}
}

// describeLostObject returns, in plain words, what the lost changes had done to an object, its state in the cluster
// now, and what the operator should do.
func describeLostObject(o lost.Object) (change, state, advice string) {
	change = map[lost.Op]string{
		lost.Create:          "it was created",
		lost.Update:          "it was changed",
		lost.Delete:          "it was deleted",
		lost.CreateAndDelete: "it was created and deleted",
	}[o.Op]
	state = map[lost.Now]string{lost.Older: "as it was before", lost.Newer: "written since", lost.Absent: "not there"}[o.Now]
	deleted := o.Op == lost.Delete || o.Op == lost.CreateAndDelete
	absent := o.Now == lost.Absent
	switch {
	case deleted && absent:
		advice = "nothing"
	case deleted:
		advice = "delete it again"
	case o.Op == lost.Create && absent:
		advice = "create it again"
	case o.Op == lost.Update && absent:
		advice = "create it again, unless it was deleted since"
	case o.Op == lost.Update && o.Now == lost.Older:
		advice = "change it again"
	case o.Op == lost.Create || o.Op == lost.Update:
		advice = "compare the two"
	}
	return change, state, advice
}
