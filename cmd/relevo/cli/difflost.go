package cli

import (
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
	q := diffLost{out: FormatTable, config: config.DefaultPath}
	cmd := &cobra.Command{
		Use:   "diff-lost [TERM]",
		Short: "List the changes that a failover lost",
		Long: "List what a failover lost: the changes that the old master had accepted, and that the new one\n" +
			"never got. For each object it shows what is in the cluster now, and what to do. TERM is the\n" +
			"term of the new master, as in `relevo history`; without it, list the failovers that lost\n" +
			"something. Run it as root on the host that was the master before, once it is a standby: it\n" +
			"keeps its old datastore, for the last two terms. If `relevo status` reports lost writes,\n" +
			"it names the host and the term.\n\n" +
			"Nothing is changed. Exit code 3 if something was lost.",
		Args: func(cmd *cobra.Command, args []string) (err error) {
			if err := cobra.MaximumNArgs(1)(cmd, args); err != nil || len(args) == 0 {
				return err
			}
			if q.term, err = strconv.ParseUint(args[0], 10, 64); err != nil || q.term == 0 {
				return fmt.Errorf("TERM must be a number such as 7, not %q; `relevo history` lists the terms", args[0])
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&q.config, "config", q.config, "configuration `file`")
	cmd.Flags().StringVar(&q.write, "write", "", "write the lost values into this new `directory`")
	cmd.Flags().BoolVar(&q.all, "all", false, "also list what Kubernetes writes for itself: leases, events")
	cmd.Flags().VarP(&q.out, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := config.LoadForPeople(q.config)
		if err != nil {
			return err
		}
		if cfg.Candidate == nil {
			return errors.New("this host cannot be the master, so it keeps no datastore: run this on a candidate")
		}
		return q.run(cmd.Context(), a, host.KeptData(cfg))
	}
	return cmd
}

// diffLost holds the arguments of `relevo diff-lost`.
type diffLost struct {
	term   uint64 // 0 = none was given
	config string
	write  string
	all    bool
	out    Format
}

func (q *diffLost) run(ctx context.Context, a *App, places lost.Places) error {
	if q.term == 0 && (q.write != "" || q.all) {
		return errors.New("--write and --all need a TERM: `relevo diff-lost` without arguments lists the terms")
	}
	found, err := lost.Find(ctx, places)
	if err != nil {
		return AsRoot(err)
	}
	p := a.NewPrinter()
	var answer any
	if q.term == 0 {
		answer = q.list(p, found)
	} else if answer, err = q.diff(ctx, a, p, found); answer == nil {
		return AsRoot(err)
	}
	text := p.String()
	if q.out != FormatTable {
		var eerr error
		if text, eerr = encode(q.out, answer); eerr != nil {
			return errors.Join(err, eerr)
		}
	}
	_, perr := fmt.Fprint(a.Stdout, text)
	return errors.Join(AsRoot(err), perr)
}

// keptAnswer holds the answer to a question without a term.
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

func (q *diffLost) list(p *Printer, f lost.Found) keptAnswer {
	answer := keptAnswer{Against: f.Against, Terms: f.Terms, Kept: []keptEntry{}}
	var rows [][]Span
	for _, k := range f.Kept {
		e := keptEntry{Kept: k, Lost: k.Lost()}
		what := Span{Text: "-"}
		switch {
		case k.Err != nil:
			e.Error = k.Err.Error()
			what = Span{Red, e.Error}
		case e.Lost && k.Changes() > 0 && k.Rewound:
			what = Span{Yellow, lastChanges(k.Changes()) + ", perhaps acknowledged: a disk went back in time"}
		case e.Lost && k.Changes() > 0:
			what = Span{Yellow, lastChanges(k.Changes())}
		}
		answer.Kept = append(answer.Kept, e)
		term := "-"
		if k.Term != 0 {
			term = fmt.Sprint(k.Term)
		}
		rows = append(rows, []Span{{Text: term}, what, {Text: k.Path}})
	}
	if len(rows) == 0 {
		p.Text("This host keeps no data of an earlier master. Run this on the host that was the master before the failover.")
		return answer
	}
	p.Text("This host keeps the data of earlier masters. LOST is what the old one had stored and the new one lacked.")
	p.Text("Where `relevo history` says that no acknowledged write is lost, no client was told of it.")
	p.Line()
	p.Table([]string{"NEW MASTER'S TERM", "LOST", "KEPT ON THIS HOST IN"}, rows)
	if i := slices.IndexFunc(answer.Kept, func(e keptEntry) bool { return e.Lost && e.Err == nil && e.Changes() > 0 }); i >= 0 {
		p.Line()
		p.Text("Next: `sudo relevo diff-lost %d` lists the objects, and what to do about each.", answer.Kept[i].Term)
	}
	return answer
}

// lastChanges counts the changes that were lost with a datastore.
func lastChanges(n int64) string {
	if n == 1 {
		return "the last change"
	}
	return fmt.Sprintf("the last %d changes", n)
}

// lostAnswer holds the answer to a question about a term.
type lostAnswer struct {
	Term    uint64        `json:"term"`
	Reports []lost.Report `json:"reports"`
}

// diff compares every datastore of the term with the present one. It can return an answer
// together with an error; the answer is nil if no datastore could be compared.
func (q *diffLost) diff(ctx context.Context, a *App, p *Printer, f lost.Found) (any, error) {
	answer := lostAnswer{Term: q.term}
	var errs []error
	for _, k := range f.Kept {
		switch {
		case k.Err != nil:
			errs = append(errs, fmt.Errorf("cannot compare %s, which was also kept: %w", k.Path, k.Err))
		case k.Term == q.term:
			r, err := lost.Diff(ctx, f, k, lost.Options{All: q.all})
			if err != nil {
				errs = append(errs, fmt.Errorf("compare %s with %s: %w", k.Path, f.Against, err))
			}
			if err == nil || errors.Is(err, lost.ErrDamaged) {
				answer.Reports = append(answer.Reports, r)
			}
		}
	}
	if len(answer.Reports) == 0 {
		return nil, errors.Join(append([]error{q.noDatastore(f)}, errs...)...)
	}
	// Beside a loss, another database of the same term must not say that nothing was lost.
	if lossy := slices.DeleteFunc(slices.Clone(answer.Reports), func(r lost.Report) bool { return !r.Lost() }); len(lossy) > 0 {
		answer.Reports = lossy
	}
	for i := range answer.Reports {
		r := &answer.Reports[i]
		if q.write != "" && r.Lost() {
			dir := q.write
			if len(answer.Reports) > 1 {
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
		showLost(p, r, q.write != "")
	}
	return answer, errors.Join(errs...)
}

// noDatastore explains why there is no datastore for the term.
func (q *diffLost) noDatastore(f lost.Found) error {
	if slices.Contains(f.Terms, q.term) {
		return fmt.Errorf("this host keeps no datastore from before term %d: run this on the host that was the master before that term (`relevo history`); after a planned change that lost nothing, none is kept", q.term)
	}
	if slices.Contains(f.Terms, q.term+1) {
		return fmt.Errorf("nothing is known from before term %d: for what the master of that term has lost, name the next one: `sudo relevo diff-lost %d`", q.term, q.term+1)
	}
	known := "it has only its present term"
	if len(f.Terms) > 0 {
		var terms []string
		for _, t := range f.Terms {
			terms = append(terms, fmt.Sprint(t))
		}
		known = "it has " + strings.Join(terms, ", ")
	}
	return fmt.Errorf("term %d is not in the history of %s: %s; if the term is newer, wait until this host has copied the data of its master", q.term, f.Against, known)
}

// showLost writes a report for somebody who has just lost data. saved means that the values were
// written to a folder.
func showLost(p *Printer, r *lost.Report, saved bool) {
	if !r.Lost() || r.Changes() == 0 && len(r.Objects)+len(r.Noise) == 0 {
		p.Text("Nothing was lost: the master of term %d had everything when it took over.", r.Term)
		return
	}
	if r.Rewound {
		p.Text("A master's datastore went back in time, so the master of term %d served without these changes. This host still has them, in %s.", r.Term, r.Path)
	} else {
		p.Text("When the master of term %d took over, it lacked %s of the master before. This host still has the old data, in %s.", r.Term, lastChanges(r.Changes()), r.Path)
	}
	if len(r.Objects) > 0 {
		p.Line()
		var rows [][]Span
		values := false
		for _, o := range r.Objects {
			was, now, do := lostWords(o)
			values = values || o.Op == lost.Create || o.Op == lost.Update
			rows = append(rows, []Span{{Text: Dash(o.Resource)}, {Text: Dash(o.Namespace)}, {Text: o.Name}, {Text: was}, {Text: now}, {Yellow, do}})
		}
		p.Table([]string{"RESOURCE", "NAMESPACE", "NAME", "LOST", "IN THE CLUSTER NOW", "WHAT TO DO"}, rows)
		p.Line()
		if !r.Rewound {
			p.Text("If `relevo history` says of term %d that no acknowledged write is lost, no client was told that these changes succeeded.", r.Term)
		}
		if values && !saved {
			p.Text("Use the files from which you made these objects, if you have them. If not, `sudo relevo diff-lost %d --write lost` saves what was lost into the folder lost.", r.Term)
		}
	}
	if r.More > 0 {
		p.Text("%d more changes were lost, to objects beyond the first %d.", r.More, lost.DefaultLimit)
	}
	if len(r.Noise) > 0 {
		var parts []string
		for _, c := range r.Noise {
			parts = append(parts, fmt.Sprintf("%d to %s", c.Writes, orOther(c.Resource)))
		}
		p.Text("Not listed are changes that Kubernetes makes again by itself (%s); --all lists them.", strings.Join(parts, ", "))
	}
	if len(r.Objects) == 0 && r.More == 0 {
		p.Text("Nothing else was lost: there is nothing to do.")
	}
}

// lostWords returns in plain words what the lost changes had done to an object, what the cluster has of
// it now, and what to do.
func lostWords(o lost.Object) (was, now, do string) {
	was = map[lost.Op]string{lost.Create: "it was created", lost.Update: "it was changed", lost.Delete: "it was deleted", lost.Passing: "it was created and deleted"}[o.Op]
	now = map[lost.Now]string{lost.Older: "as it was before", lost.Newer: "written since", lost.Absent: "not there"}[o.Now]
	gone := o.Now == lost.Absent
	switch o.Op {
	case lost.Delete, lost.Passing:
		if do = "delete it again"; gone {
			do = "nothing"
		}
	case lost.Create:
		if do = "compare the two"; gone {
			do = "create it again"
		}
	case lost.Update:
		switch {
		case gone:
			do = "create it again, unless it was deleted since"
		case o.Now == lost.Older:
			do = "change it again"
		default:
			do = "compare the two"
		}
	}
	return was, now, do
}

func orOther(resource string) string {
	if resource == "" {
		return "others"
	}
	return resource
}
