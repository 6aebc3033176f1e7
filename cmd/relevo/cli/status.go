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
	survival := &survivalWait{app: a}
	cmd := QueryCommand[api.Status]{
		Use:   "status",
		Short: "Show the state of the cluster, problems first",
		Long: "Show the state of the cluster, problems first: master, quorum, replication lag, and\n" +
			"whether a failover would work now.\n\n" +
			"Exit code 3 unless the state is OK. With --check the exit codes are those of Nagios\n" +
			"plug-ins: 0 OK, 1 warning, 2 critical, 3 unknown, or the agent does not respond.\n\n" +
			"--wait returns as soon as the cluster would survive its master, also if this agent is still\n" +
			"starting. The exit code is then 0, whatever else is wrong. At the deadline it is 3, or 1 if\n" +
			"the agent does not respond.",
		Ask: func(ctx context.Context, c *api.Client, _ []string) (api.Status, error) {
			return survival.ask(ctx, c.Status)
		},
		Show:     func(p *Printer, s api.Status, _ []string) { ShowStatus(p, s) },
		Degraded: survival.isDegraded,
	}.Command(a)
	addCheckFlag(a, cmd)
	survival.addFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("wait", "watch")
	cmd.MarkFlagsMutuallyExclusive("wait", "check")
	return cmd
}

// stateWords has the word with which `relevo status` begins in each state.
var stateWords = map[api.State]Span{
	api.StateOK:       {Green, "OK"},
	api.StateUnknown:  {Yellow, "UNKNOWN"},
	api.StateWarning:  {Yellow, "DEGRADED"},
	api.StateCritical: {Red, "DEGRADED"},
}

// ShowStatus writes the output of `relevo status` for an operator who was woken at night: first whether the cluster
// works, then the problems with what to do about them, then the details.
func ShowStatus(p *Printer, s api.Status) {
	if s.Removed != nil { // a removed host knows nothing else
		state := Span{Red, "REMOVED"}
		if s.Removed.Left {
			state = Span{Yellow, "LEFT"}
		}
		p.Line(Span{Bold, s.Cluster}, Span{Text: ": "}, state, Span{Text: " — " + s.Node + " is no longer a member"})
		p.Line()
		ShowProblems(p, s.Problems)
		return
	}
	p.Line(Span{Bold, s.Cluster}, Span{Text: ": "}, stateWords[s.Verdict()], Span{Text: " — " + s.Headline()})
	if s.Degraded() {
		p.Line()
		showIncidents(p, s)
	}
	p.Line()
	p.Table(nil, statusDetails(p, s))
	if len(s.Standbys) > 0 {
		p.Line()
		p.Table([]string{"STANDBY", "READY", "LAG", "REVISION", "NOTE"}, standbyRows(p, s))
		showChecks(p, s.Standbys)
	}
}

func isCritical(problem api.Problem) bool { return problem.Severity == api.Critical }

// ShowProblems writes each problem with its reason and advice, in the given order, which is the worst first.
func ShowProblems(p *Printer, problems []api.Problem) {
	for _, problem := range problems {
		colour := Yellow
		if isCritical(problem) {
			colour = Red
		}
		severity := fmt.Sprintf("%-8s", problem.Severity)
		p.writeWrapped(0, len(severity)+4, Span{Text: "  "}, Span{colour, severity}, Span{Text: "  "}, Span{Bold, problem.What})
		p.buf.WriteByte('\n')
		showDetail(p, "why: ", Span{Text: problem.Why})
		showDetail(p, "do:  ", Span{Text: problem.Do})
	}
}

// showDetail writes a line below a problem, unless its text is empty.
func showDetail(p *Printer, label string, detail Span) {
	if detail.Text == "" {
		return
	}
	label = "            " + label
	p.buf.WriteString(label)
	p.writeWrapped(len(label), len(label), detail)
	p.buf.WriteByte('\n')
}

// detailTable holds a table of names and values.
type detailTable [][]Span

// add adds a name and the parts of its value that are not empty.
func (d *detailTable) add(name string, parts ...string) {
	parts = slices.DeleteFunc(parts, func(s string) bool { return s == "" })
	*d = append(*d, []Span{{Faint, name}, {Text: strings.Join(parts, ", ")}})
}

// statusDetails returns the table that `relevo status` prints between the problems and the standbys.
func statusDetails(p *Printer, s api.Status) detailTable {
	var rows detailTable
	if text := workloadsDetail(s.Workloads); text != "" {
		age := ""
		if !s.Workloads.AsOf.IsZero() {
			age = "as of " + p.Since(s.Workloads.AsOf) + " ago, since the Kubernetes API is slow"
		}
		rows.add("Services", text, age)
	} else if s.Term > 0 && s.Role != api.RoleGuest && !s.Master.ServesAPI() {
		rows.add("Services", "not known while no master's API answers")
	}
	switch {
	case s.ServicesOnly && s.NoDeploy:
		rows.add("Master", "none is needed")
	case s.ServicesOnly:
		rows.add("Master", "none is needed; `sudo relevo deploy k3s` installs Kubernetes")
	case s.Master == nil:
		rows.add("Master", "none")
	case s.MasterWaits():
		rows.add("Master", "none: "+s.Master.Node+" waits for "+s.Failover.Pair.Partner)
	default:
		rows.add("Master", masterDetails(p, *s.Master)...)
	}
	if !s.ServicesOnly {
		addFailoverDetails(&rows, s)
	}
	if writes := s.Writes; writes != nil && writes.Protected {
		text := "protected: confirmed by " + strings.Join(writes.By, " and ")
		if len(writes.Slow) > 0 {
			text += ", not by " + api.SomeOf(writes.Slow) + " (too slow)"
		}
		if len(writes.Stored) > 0 {
			text += "; on disk at " + api.SomeOf(writes.Stored)
		}
		rows.add("Writes", text)
	} else if writes != nil && writes.Synchronous {
		rows.add("Writes", "not protected: "+writes.Why)
	}
	voters := Count(s.Quorum.Voters, "voter", "voters")
	if s.Quorum.HaveQuorum {
		rows.add("Quorum", fmt.Sprintf("%d of %s online", s.Quorum.Online, voters), "arbiter "+s.Quorum.Leader)
	} else {
		rows.add("Quorum", "none", fmt.Sprintf("this host hears %d of %s", s.Quorum.Online, voters))
	}
	for _, writer := range s.Backups {
		rows.add("Backup", backupDetails(p, writer)...)
	}
	if len(s.Guests) > 0 {
		rows.add("Guests", api.SomeOf(s.Guests))
	}
	if s.VIP != nil {
		rows.add("Address", s.VIP.Address, describeVIPHolder(s))
	}
	if pause := s.Pause; pause != nil {
		rows.add("Pause", pause.Phase+withPrefix(" by ", pause.By)+withPrefix(" since ", p.Since(pause.Since))+withPrefix(": ", pause.Why))
	}
	for _, other := range s.Neighbours {
		rows.add("Neighbour", fmt.Sprintf("the cluster %s (%.8s…) is on this network too", other.Cluster, other.ClusterID),
			strings.Join(other.Nodes, ", "))
	}
	rows.add("This host", localHostDetails(s)...)
	return rows
}

// addFailoverDetails adds the rows that say which host a failover would go to, or why none is possible.
func addFailoverDetails(rows *detailTable, s api.Status) {
	countdown := slices.IndexFunc(s.Problems, func(p api.Problem) bool { return p.Case == api.CaseCountdown })
	switch failover := s.Failover; {
	case countdown >= 0:
		values := s.Problems[countdown].Values
		rows.add("Failover", fmt.Sprintf("to %s in %d s", values.Other, values.Seconds))
	case failover.Manual:
		rows.add("Failover", "manual, as accepted: an operator can promote "+failover.To)
	case failover.Possible && failover.Pair != nil:
		rows.add("Failover", "would go to "+failover.To, "by the tiebreaker "+failover.Pair.Tiebreaker)
	case failover.Possible && failover.To != "":
		rows.add("Failover", "would go to "+failover.To)
	case failover.Possible:
		rows.add("Failover", "possible")
	case len(failover.Why) == 0:
		rows.add("Failover", "not possible")
	default:
		rows.add("Failover", "not possible: "+failover.Why[0])
		for _, reason := range failover.Why[1:] {
			rows.add("", reason)
		}
	}
}

// localHostDetails returns the parts of the row "This host": name, role, prospect of a vote, version and cluster ID.
func localHostDetails(s api.Status) []string {
	const shortIDLength = 12
	shortID := s.ClusterID[:min(len(s.ClusterID), shortIDLength)]
	vote := ""
	switch {
	case s.Reserve && s.Quorum.Voters == 1: // If the only voter is lost, nobody is left to give this host a vote.
		vote = "gets a vote as the master, or when there are three hosts that may vote"
	case s.Reserve:
		vote = "gets a vote if a voter is lost"
	}
	return []string{s.Node, displayRole(s.Role, !s.Reserve), vote, "relevo " + s.Version, withPrefix("cluster id ", shortID)}
}

// describeVIPHolder says which host has the virtual IP, and who else answers for it. s.VIP must be set.
func describeVIPHolder(s api.Status) (where string) {
	vip := s.VIP
	switch master := s.Master; {
	case vip.Borrower != "":
		where = vip.Borrower + " serves it meanwhile, for all ports but the API's"
	case vip.Retained && (master == nil || master.State != api.MasterStarting || s.MasterWaits()):
		where = "the last master serves it meanwhile, for all ports but the API's"
	case vip.Missing:
		where = "not on " + vip.Holder + ", which should have it"
	case (master == nil || s.MasterWaits()) && !vip.Held:
		where = "on no host, since there is no master"
	case master != nil && master.State == api.MasterUnknown:
		where = master.Node + " had it last"
	case master != nil && master.State == api.MasterStarting:
		where = master.Node + " takes it now"
	case master != nil && master.State == api.MasterStopping:
		where = master.Node + " gives it up now"
	case vip.Held && vip.Interface != "":
		where = "on this host (" + vip.Interface + ")"
	case vip.Held:
		where = "on this host"
	default:
		where = "with " + vip.Holder
	}
	if also := strings.Join(vip.Members, " and "); also != "" {
		where += ", and " + also + " has it, too"
	} else if vip.Rival != "" {
		where += ", and " + vip.Rival + " also answers for it"
	}
	return where
}

// masterDetails returns the parts of the row "Master": the host and since when, its lease, and the state of its API.
func masterDetails(p *Printer, m api.Master) []string {
	since := withPrefix(" since ", p.Since(m.Since))
	var lease, apiState string
	if m.LeaseRemaining != nil {
		lease = "lease " + formatSeconds(*m.LeaseRemaining) + " left"
	}
	switch m.API {
	case "":
	case api.APIWorks:
		apiState = "API works"
	default:
		apiState = "API " + m.APIFault.Describe(m.API)
	}
	switch m.State {
	case api.MasterUnknown:
		return []string{"not known: " + m.Node + " has the term" + since + ", and does not answer"}
	case api.MasterStarting, api.MasterStopping:
		return []string{m.Node + since, string(m.State), lease, m.APIURL, apiState}
	}
	return []string{m.Node + since, lease, m.APIURL, apiState}
}

// standbyRows returns the rows of the table of standbys in `relevo status`.
func standbyRows(p *Printer, s api.Status) [][]Span {
	var rows [][]Span
	for _, standby := range s.Standbys {
		ready := Span{Green, "yes"}
		if !standby.Ready {
			ready = Span{Red, "no"}
		}
		revision := "?"
		if standby.Revision != nil {
			revision = fmt.Sprint(*standby.Revision)
		}
		lag := "?"
		switch {
		case standby.LagRevisions != nil && standby.LagSeconds != nil && *standby.LagRevisions > 0:
			lag = fmt.Sprintf("%s (%s)", formatSeconds(*standby.LagSeconds), formatRevisions(*standby.LagRevisions))
		case standby.LagSeconds != nil:
			lag = formatSeconds(*standby.LagSeconds)
		case standby.LagRevisions != nil:
			lag = formatRevisions(*standby.LagRevisions)
		}
		why := standby.Why
		if standby.Hot {
			why = strings.TrimPrefix(why+"; hot", "; ")
		}
		if standby.Never {
			why = strings.TrimPrefix(why+"; promoted by hand only", "; ")
		}
		rows = append(rows, []Span{{Text: standby.Node}, ready, {Text: lag}, {Text: revision}, {Text: why}})
	}
	return rows
}

func formatRevisions(n uint64) string { return Count(int(min(n, 1<<30)), "revision", "revisions") }

// showChecks lists the last checks of each standby's replica.
func showChecks(p *Printer, standbys []api.Standby) {
	for _, standby := range standbys {
		if text := lastChecks(p, standby); text != "" {
			p.Text("%s: %s", standby.Node, text)
		}
	}
}

// lastChecks describes the last verification and the last rehearsal of a standby's replica. It returns "" if there
// were none.
func lastChecks(p *Printer, standby api.Standby) string {
	var parts []string
	if v := standby.Verified; v != nil {
		switch {
		case v.Equal:
			parts = append(parts, "verified "+formatAgo(p, v.At))
		case v.Error != "":
			parts = append(parts, "could not be verified "+formatAgo(p, v.At)+": "+v.Error)
		default:
			parts = append(parts, "differed from the master "+formatAgo(p, v.At))
		}
	}
	if standby.NotRehearsed != "" {
		parts = append(parts, "not rehearsed, because "+standby.NotRehearsed)
	}
	if r := standby.Rehearsed; r != nil && (r.OK || r.Failed()) {
		text := "last rehearsed " + formatAgo(p, r.At)
		switch {
		case !r.OK:
			text += ", and failed"
		case r.Why != "" && r.Why != standby.NotRehearsed:
			text += " with the " + r.Depth + " alone, ready in " + formatSeconds(r.ReadySeconds) + " (" + r.Why + ")"
		case r.Why != "":
			text += " with the " + r.Depth + " alone"
		default:
			text += " with the " + r.Depth + ", ready in " + formatSeconds(r.ReadySeconds)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

func formatAgo(p *Printer, at time.Time) string {
	if s := p.Since(at); s != "" {
		return s + " ago"
	}
	return "at an unknown time"
}

// BackupSchedule says where and when a host writes backups.
func BackupSchedule(w api.BackupWriter) string {
	switch {
	case w.Missing == api.WriterRemoved:
		return "wrote into " + w.Folder + " until it was removed"
	case w.Missing == api.WriterUnconfigured:
		return "wrote into " + w.Folder + " until it lost its settings"
	case w.Missing != "":
		return "writes none into " + w.Folder + " while it is out of service"
	case w.Running:
		return "writes one into " + w.Folder + " at the moment"
	case w.Folder == "":
		return "writes them on request"
	case w.Every == 0:
		return "writes into " + w.Folder + " on request"
	}
	return "writes into " + w.Folder + " every " + formatSeconds(w.Every)
}

// backupDetails describes the backups of a host in `relevo status`.
func backupDetails(p *Printer, writer api.BackupWriter) []string {
	if writer.Newest == nil {
		return []string{"none yet", writer.Node + " " + BackupSchedule(writer)}
	}
	if writer.Missing != "" {
		return []string{p.Since(writer.Newest.At) + " ago", writer.Node + " " + BackupSchedule(writer)}
	}
	started := "never started"
	if writer.Started != nil {
		started = "the last that was started is " + p.Since(writer.Started.At) + " old"
	}
	if writer.Newest.Started() {
		started = "started"
	}
	return []string{p.Since(writer.Newest.At) + " ago", Size(float64(writer.Newest.Size())) + " on " + writer.Node, started}
}
