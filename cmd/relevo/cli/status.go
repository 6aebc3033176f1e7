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

func newStatusCommand(a *App) *cobra.Command {
	cmd := QueryCommand[api.Status]{
		Use:   "status",
		Short: "Show the state of the cluster, problems first",
		Long: "Show the state of the cluster, problems first: master, quorum, replication lag, and\n" +
			"whether a failover would work now.\n\n" +
			"Exit code 3 if there are problems. With --check the exit codes are those of Nagios\n" +
			"plug-ins: 0 OK, 1 warning, 2 critical, 3 the agent does not respond.",
		Ask:  func(ctx context.Context, c *api.Client, _ []string) (api.Status, error) { return c.Status(ctx) },
		Show: func(p *Printer, s api.Status, _ []string) { ShowStatus(p, s) },
		Code: func(s api.Status) int {
			if s.Degraded() {
				return ExitDegraded
			}
			return ExitOK
		},
	}.Command(a)
	addCheck(a, cmd)
	return cmd
}

// ShowStatus serves a person who was woken at night: the first line tells whether the cluster
// works, then come the problems with what to do about them, then the details.
func ShowStatus(p *Printer, s api.Status) {
	if s.Removed != nil { // a removed host knows nothing else
		word := Span{Red, "REMOVED"}
		if s.Removed.Left {
			word = Span{Yellow, "LEFT"}
		}
		p.Line(Span{Bold, s.Cluster}, Span{Text: ": "}, word, Span{Text: " — " + s.Node + " is no longer a member"})
		p.Line()
		ShowProblems(p, s.Problems)
		return
	}
	word := Span{Green, "OK"}
	if s.ServicesUnknown() { // A busy API causes that for moments, so it is no problem, and changes no exit code.
		word = Span{Yellow, "UNKNOWN"}
	}
	if s.Degraded() {
		word = Span{Yellow, "DEGRADED"}
		for _, pr := range s.Problems {
			if pr.Severity == api.Critical {
				word.Colour = Red
			}
		}
	}
	p.Line(Span{Bold, s.Cluster}, Span{Text: ": "}, word, Span{Text: " — " + s.Headline()})
	if s.Degraded() {
		p.Line()
		showIncidents(p, s)
	}
	p.Line()
	p.Table(nil, statusDetails(p, s))
	if len(s.Standbys) > 0 {
		p.Line()
		p.Table([]string{"STANDBY", "READY", "LAG", "REVISION", "NOTE"}, standbys(p, s))
		showChecks(p, s.Standbys)
	}
}

// ShowProblems lists problems in their order, which is the worst first.
func ShowProblems(p *Printer, problems []api.Problem) {
	for _, pr := range problems {
		colour := Yellow
		if pr.Severity == api.Critical {
			colour = Red
		}
		severity := fmt.Sprintf("%-8s", pr.Severity)
		p.flow(0, len(severity)+4, Span{Text: "  "}, Span{colour, severity}, Span{Text: "  "}, Span{Bold, pr.What})
		p.b.WriteByte('\n')
		showDetail(p, "why: ", Span{Text: pr.Why})
		showDetail(p, "do:  ", Span{Text: pr.Do})
	}
}

// showDetail writes a line below a problem, unless its text is empty.
func showDetail(p *Printer, label string, detail Span) {
	if detail.Text == "" {
		return
	}
	label = "            " + label
	p.b.WriteString(label)
	p.flow(len(label), len(label), detail)
	p.b.WriteByte('\n')
}

// details holds a table of names and values.
type details [][]Span

// row adds a name and the parts of its value that are not empty.
func (d *details) row(name string, parts ...string) {
	parts = slices.DeleteFunc(parts, func(s string) bool { return s == "" })
	*d = append(*d, []Span{{Faint, name}, {Text: strings.Join(parts, ", ")}})
}

// statusDetails returns the lines between problems and standbys.
func statusDetails(p *Printer, s api.Status) details {
	var rows details
	row := rows.row
	if text := workloadsDetail(s.Workloads); text != "" {
		row("Services", text)
	}

	switch m := s.Master; {
	case s.ServicesOnly && s.NoDeploy:
		row("Master", "none is needed")
	case s.ServicesOnly:
		row("Master", "none is needed; `sudo relevo deploy k3s` installs Kubernetes")
	case m == nil:
		row("Master", "none")
	default:
		row("Master", masterDetails(p, *m)...)
	}

	countdown := slices.IndexFunc(s.Problems, func(p api.Problem) bool { return p.Case == api.CaseCountdown })
	switch f := s.Failover; {
	case s.ServicesOnly:
	case countdown >= 0:
		row("Failover", fmt.Sprintf("to %s in %s s", s.Problems[countdown].Values.Other, s.Problems[countdown].Values.Name))
	case f.Manual:
		row("Failover", "manual, as accepted: an operator can promote "+f.To)
	case f.Possible && f.To != "":
		row("Failover", "would go to "+f.To)
	case f.Possible:
		row("Failover", "possible")
	case len(f.Why) == 0:
		row("Failover", "not possible")
	default:
		row("Failover", "not possible: "+f.Why[0])
		for _, w := range f.Why[1:] {
			row("", w)
		}
	}

	switch w := s.Writes; {
	case w == nil || !w.Synchronous && !w.Protected:
	case w.Protected:
		row("Writes", "protected: confirmed by "+strings.Join(w.By, " and "))
	default:
		row("Writes", "not protected: "+w.Why)
	}

	q := s.Quorum
	voters := Count(q.Voters, "voter", "voters")
	if q.HaveQuorum {
		row("Quorum", fmt.Sprintf("%d of %s online", q.Online, voters), "arbiter "+q.Leader)
	} else {
		row("Quorum", "none", fmt.Sprintf("this host hears %d of %s", q.Online, voters))
	}

	for _, w := range s.Backups {
		row("Backup", backupDetails(p, w)...)
	}
	if len(s.Guests) > 0 {
		row("Guests", api.SomeOf(s.Guests))
	}
	if v := s.VIP; v != nil {
		row("Address", v.Address, vipPlace(s))
	}
	if ps := s.Pause; ps != nil {
		text := ps.Phase
		if ps.By != "" {
			text += " by " + ps.By
		}
		if ago := p.Since(ps.Since); ago != "" {
			text += " since " + ago
		}
		if ps.Why != "" {
			text += ": " + ps.Why
		}
		row("Pause", text)
	}
	for _, n := range s.Neighbours {
		row("Neighbour", fmt.Sprintf("the cluster %s (%.8s…) is on this network too", n.Cluster, n.ClusterID), strings.Join(n.Nodes, ", "))
	}
	id := s.ClusterID
	if len(id) > 12 {
		id = id[:12]
	}
	if id != "" {
		id = "cluster id " + id
	}
	vote := ""
	switch {
	case s.Reserve && s.Quorum.Voters == 1: // nobody is left to give it one
		vote = "gets a vote when there are three hosts that may vote"
	case s.Reserve:
		vote = "gets a vote if a voter is lost"
	}
	row("This host", s.Node, roleWord(s.Role, !s.Reserve), vote, "relevo "+s.Version, id)
	return rows
}

// vipPlace tells which host has the virtual IP, and who else answers for it.
func vipPlace(s api.Status) (where string) {
	switch v, m := s.VIP, s.Master; {
	case v.Missing:
		where = "not on " + v.Holder + ", which should have it"
	case m == nil && !v.Held:
		where = "on no host, since there is no master"
	case m != nil && m.State == api.MasterUnknown:
		where = m.Node + " had it last"
	case m != nil && m.State == api.MasterStarting:
		where = m.Node + " takes it now"
	case m != nil && m.State == api.MasterStopping:
		where = m.Node + " gives it up now"
	case v.Held && v.Interface != "":
		where = "on this host (" + v.Interface + ")"
	case v.Held:
		where = "on this host"
	default:
		where = "with " + v.Holder
	}
	if also := strings.Join(s.VIP.Members, " and "); also != "" {
		where += ", and " + also + " has it, too"
	} else if r := s.VIP.Rival; r != "" {
		where += ", and " + r + " also answers for it"
	}
	return where
}

// masterDetails returns what is known of the holder of the lease.
func masterDetails(p *Printer, m api.Master) []string {
	since, lease, works := "", "", ""
	if ago := p.Since(m.Since); ago != "" {
		since = " since " + ago
	}
	if m.LeaseRemaining != nil {
		lease = "lease " + seconds(*m.LeaseRemaining) + " left"
	}
	switch m.API {
	case "":
	case "ok":
		works = "API works"
	default:
		works = "API " + m.APIFault.OrLegacy(m.API).Describe(m.API)
	}
	switch m.State {
	case api.MasterUnknown:
		return []string{"not known: " + m.Node + " has the term" + since + ", and does not answer"}
	case api.MasterStarting, api.MasterStopping:
		return []string{m.Node + since, string(m.State), lease, m.APIURL, works}
	}
	return []string{m.Node + since, lease, m.APIURL, works}
}

func standbys(p *Printer, s api.Status) [][]Span {
	var rows [][]Span
	for _, st := range s.Standbys {
		ready := Span{Green, "yes"}
		if !st.Ready {
			ready = Span{Red, "no"}
		}
		revision, lag := "?", "?"
		if st.Revision != nil {
			revision = fmt.Sprint(*st.Revision)
		}
		switch {
		case st.LagRevisions != nil && st.LagSeconds != nil && *st.LagRevisions > 0:
			lag = fmt.Sprintf("%s (%s)", seconds(*st.LagSeconds), revisions(*st.LagRevisions))
		case st.LagSeconds != nil:
			lag = seconds(*st.LagSeconds)
		case st.LagRevisions != nil:
			lag = revisions(*st.LagRevisions)
		}
		why := st.Why
		if st.Hot {
			why = strings.TrimPrefix(why+"; hot", "; ")
		}
		if st.Never {
			why = strings.TrimPrefix(why+"; promoted by hand only", "; ")
		}
		rows = append(rows, []Span{{Text: st.Node}, ready, {Text: lag}, {Text: revision}, {Text: why}})
	}
	return rows
}

func revisions(n uint64) string { return Count(int(min(n, 1<<30)), "revision", "revisions") }

// showChecks lists the last checks of each standby's copy.
func showChecks(p *Printer, standbys []api.Standby) {
	for _, st := range standbys {
		if text := lastChecks(p, st); text != "" {
			p.Text("%s: %s", st.Node, text)
		}
	}
}

// lastChecks returns the results of the last comparison and rehearsal, "" if there are none.
func lastChecks(p *Printer, st api.Standby) string {
	var parts []string
	if v := st.Verified; v != nil {
		switch {
		case v.Equal:
			parts = append(parts, "verified "+ago(p, v.At))
		case v.Error != "":
			parts = append(parts, "could not be verified "+ago(p, v.At)+": "+v.Error)
		default:
			parts = append(parts, "differed from the master "+ago(p, v.At))
		}
	}
	if st.NotRehearsed != "" {
		parts = append(parts, "not rehearsed, because "+st.NotRehearsed)
	}
	if r := st.Rehearsed; r != nil && (r.OK || r.Failed()) {
		text := "last rehearsed " + ago(p, r.At)
		switch {
		case !r.OK:
			text += ", and failed"
		case r.Why != "" && r.Why != st.NotRehearsed:
			text += " with the " + r.Depth + " alone, ready in " + seconds(r.ReadySeconds) + " (" + r.Why + ")"
		case r.Why != "":
			text += " with the " + r.Depth + " alone"
		default:
			text += " with the " + r.Depth + ", ready in " + seconds(r.ReadySeconds)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

func ago(p *Printer, at time.Time) string {
	if s := p.Since(at); s != "" {
		return s + " ago"
	}
	return "at an unknown time"
}

// BackupSchedule says where and when a host writes backups.
func BackupSchedule(w api.BackupWriter) string {
	switch {
	case w.Running:
		return "writes one into " + w.Folder + " at the moment"
	case w.Every == 0:
		return "writes into " + w.Folder + " on request"
	}
	return "writes into " + w.Folder + " every " + seconds(w.Every)
}

// backupDetails describes the backups of a board in `relevo status`.
func backupDetails(p *Printer, w api.BackupWriter) []string {
	if w.Newest == nil {
		return []string{"none yet", w.Node + " " + BackupSchedule(w)}
	}
	started := "never started"
	if w.Started != nil {
		started = "the last that was started is " + p.Since(w.Started.At) + " old"
	}
	if w.Newest.Started() {
		started = "started"
	}
	return []string{p.Since(w.Newest.At) + " ago", Size(float64(w.Newest.Bytes)) + " on " + w.Node, started}
}
