package alert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

const (
	seeStatus = "look at `relevo status`"

	maxText        = 3000 // bytes before the footer: ntfy and Telegram take 4096
	maxAdviceWords = 40
	briefWords     = 50 // Only so far does a message have reasons, and advice for further causes.
	maxAlerts      = 64
	maxEffects     = 12       // among the alerts, for each cause: those of a hundred services must leave room for the next one
	maxJSON        = 24 << 10 // of the problems in one notification
)

var (
	severities = []api.Severity{api.Critical, api.Warning, api.Info}
	states     = []api.AlertState{api.AlertBegan, api.AlertFlapping, api.AlertEnded}
	prefixes   = map[api.AlertState]string{api.AlertFlapping: "Flapping: ", api.AlertEnded: "Resolved: "}
)

// sanitized bounds the texts of a problem and makes one line of each: they may quote anybody on the network.
func sanitized(p api.Problem) api.Problem {
	for _, text := range []*string{&p.What, &p.Why} {
		*text = sanitize.Line(sanitize.Text(*text, 400), 400)
	}
	p.Do = sanitize.Line(sanitize.Text(p.Do, sanitize.MaxText), sanitize.MaxText) // half a command helps nobody
	for _, name := range []*string{&p.Values.Node, &p.Values.Other, &p.Values.Name, &p.Incident, (*string)(&p.Code), (*string)(&p.Case)} {
		*name = sanitize.Line(*name, 128)
	}
	return p
}

// severityIndex returns the index in severities of the worst problem. The effects of a planned shutdown are no alarm either.
func (c change) severityIndex() int {
	rank := len(severities) - 1
	if c.state == api.AlertEnded || c.problems[0].Severity == api.Info {
		return rank
	}
	for _, p := range c.problems {
		rank = min(rank, max(0, slices.Index(severities, p.Severity)))
	}
	return rank
}

// covers reports whether the summary of c tells of other already: a lost quorum names its unreachable hosts.
func (c change) covers(other change) bool {
	node, ofHost := strings.CutPrefix(other.key, hostPrefix)
	return c.key == other.key ||
		ofHost && other.state == c.state && c.problems[0].Code == api.CodeNoQuorum && c.state == api.AlertBegan && slices.Contains(hostsOf(c.problems[0]), node)
}

func (c change) isOpen() bool { return c.state != api.AlertEnded }

// compose writes a notification. Its first sentence says what is down, and its second what to do. Reasons and effects
// are left to the status, and to the JSON.
func compose(o Observation, changes []change, failovers []api.Change, open []Entry) api.Notification {
	slices.SortStableFunc(changes, func(a, b change) int {
		return cmp.Or(a.severityIndex()-b.severityIndex(), slices.Index(states, a.state)-slices.Index(states, b.state), cmp.Compare(a.problems[0].Severity, b.problems[0].Severity))
	})
	n := api.Notification{Open: len(open), State: api.AlertFailover, Severity: api.Warning, Problems: alertsOf(changes)}
	if len(changes) > 0 {
		n.State, n.Severity = changes[0].state, severities[changes[0].severityIndex()]
	}
	for _, c := range failovers {
		n.Failovers = append(n.Failovers, reportOf(c, o.Status))
	}
	n.Reminder = len(failovers) == 0 && !slices.ContainsFunc(changes, func(c change) bool { return !c.repeats })
	d := newDraft(o.Status, foldServices(changes), n.Failovers)
	switch {
	case n.Reminder:
		d.title = "Still: " + d.title
	case len(failovers) > 0 && n.Severity == api.Info:
		n.Severity = api.Warning
	}
	if n.Severity == api.Warning && d.saysDown { // the outage itself may be too young to be among the changes
		n.Severity = api.Critical
	}
	return withText(n, o, d.title, d.lines(o, open))
}

func alertsOf(changes []change) []api.Alert {
	alerts, size := []api.Alert{}, 0
	for _, c := range changes {
		for _, p := range c.problems[:min(len(c.problems), maxEffects+1)] {
			p = sanitized(p)
			encoded, _ := sanitize.JSON(p) // strings always encode
			size += len(encoded)
			if size <= maxJSON && len(alerts) < maxAlerts {
				alerts = append(alerts, api.Alert{State: c.state, Cause: c.key, Problem: p})
			}
		}
	}
	return alerts
}

// foldServices keeps only the first of a change that many services have.
func foldServices(changes []change) (out []change) {
	for _, c := range changes {
		p := c.problems[0]
		same := func(other change) bool {
			return p.FromReconciler() && other.state == c.state && other.problems[0].Code == p.Code && other.problems[0].Case == p.Case
		}
		first := slices.IndexFunc(out, same)
		all := slices.DeleteFunc(slices.Clone(changes), func(other change) bool { return !same(other) })
		if first < 0 || len(all) < maxNamed {
			out = append(out, c)
		} else {
			out[first].similarServices = append(out[first].similarServices, api.AppTitle(sanitized(p).Values.Name))
		}
	}
	return out
}

// draft divides the news between the title and the lines below it.
type draft struct {
	title      string
	saysDown   bool    // the title calls Kubernetes down
	isGoodNews bool    // the title begins with an end, or with a failover alone
	lead       *change // the open cause that the title tells of; nil = there is none
	rest       []change
	failovers  []api.FailoverReport
	titled     int // how many of the newest failovers the title tells of
}

// newDraft chooses the title. Services matter more than a failover, and so does an outage.
func newDraft(s api.Status, changes []change, failovers []api.FailoverReport) draft {
	d := draft{rest: changes, failovers: failovers}
	take := func(c change) {
		d.rest = slices.DeleteFunc(slices.Clone(d.rest), c.covers)
		if c.isOpen() {
			d.lead = &c
		}
	}
	services := slices.IndexFunc(changes, func(c change) bool { // Good news must not cover an alarm.
		return c.problems[0].Code == api.CodeWorkloadsDown && (c.isOpen() || !changes[0].isOpen() || changes[0].problems[0].LeadsIncident())
	})
	if services < 0 && len(failovers) > 0 && (serves(s) || len(changes) == 0) {
		last := failovers[len(failovers)-1]
		d.title, d.titled = failoverTitle(last), 1
		if i := slices.IndexFunc(changes, func(c change) bool { return c.key == hostPrefix+last.Failed && c.state == api.AlertBegan }); i >= 0 {
			take(changes[i])
		}
	} else {
		c := changes[max(0, services)]
		d.title, d.saysDown = c.headline(s)
		take(c)
	}
	d.isGoodNews = d.lead == nil
	if i := slices.IndexFunc(d.rest, change.isOpen); d.isGoodNews && i >= 0 {
		d.title += "; " + d.rest[i].summary(s)
		take(d.rest[i])
	}
	if services < 0 {
		d.title += andMore(len(d.rest))
	}
	return d
}

func andMore(count int) string {
	if count == 0 {
		return ""
	}
	return fmt.Sprintf(" (and %d more)", count)
}

// needsNoReminder reports whether the message tells of an open cause, or that may be over at the moment.
func (d draft) needsNoReminder(e Entry) bool {
	return e.Flapping || d.lead != nil && d.lead.key == e.Key || slices.ContainsFunc(d.rest, func(c change) bool { return c.key == e.Key })
}

// lines returns what follows the title. Each cause is named, so that no later message ends a problem which the owner has
// never read of.
func (d draft) lines(o Observation, open []Entry) (lines []string) {
	s := o.Status
	addIfBrief := func(label, text string) {
		if line := label + text; text != "" && !slices.Contains(lines, line) && len(strings.Fields(strings.Join(append(lines, line), " "))) <= briefWords {
			lines = append(lines, line)
		}
	}
	if d.lead != nil {
		lines = append(lines, "Do: "+cmp.Or(d.lead.ownerProblem(s).Do, seeStatus))
	}
	if page := o.rescuePage(); page != "" { // early, since some services cut a message short
		lines = append(lines, "If the missing hosts cannot be brought back, "+sanitize.Line(s.Rescue.Node, 64)+" can go on without them: "+page)
	}
	if d.lead != nil {
		if d.lead.state == api.AlertFlapping {
			lines = append(lines, fmt.Sprintf("It comes and goes: the next message follows after %.0f stable minutes.", calmTime.Minutes()))
		}
		addIfBrief("Why: ", d.lead.ownerProblem(s).Why)
		if p := sanitized(d.lead.problems[0]); p.Code == api.CodeWorkloadsDown && !strings.Contains(p.What, p.Values.Name) {
			lines = append(lines, "Services: "+p.Values.Name)
		}
	}
	for _, r := range d.failovers {
		lines = append(lines, failoverAdvice(r, o.Members)...)
	}
	if len(lines) == 0 && len(open) == 0 && !isDown(s) {
		lines = append(lines, "There is nothing to do.")
	} else if len(lines) == 0 {
		lines = append(lines, "Do: "+seeStatus)
	}
	for i, c := range d.rest {
		lines = append(lines, cmp.Or(prefixes[c.state], "Also: ")+c.summary(s))
		if i < maxNamed && c.isOpen() && !strings.HasPrefix(c.key, hostPrefix) {
			addIfBrief("Do: ", c.ownerProblem(s).Do)
		}
	}
	lines = append(lines, failoverFacts(d.failovers, d.titled, s)...)
	if still := slices.DeleteFunc(slices.Clone(open), d.needsNoReminder); d.isGoodNews && len(still) > 0 {
		c := change{key: still[0].Key, state: api.AlertBegan, problems: []api.Problem{still[0].Problem}, members: o.Members}
		lines = append(lines, "Still: "+c.summary(s)+andMore(len(still)-1))
	}
	if d.lead != nil && (incidentHost(d.lead.key) != "" || len(d.failovers) > 0) && o.knowsWorkloads() && s.Workloads.Total > 0 {
		lines = append(lines, "Now "+runningText(s.Workloads)+".")
	}
	return lines
}

// Test returns a test message. It lists the present problems, since a new target has missed their beginning.
func Test(o Observation, l Ledger) api.Notification {
	lines := []string{"relevo reports here each failover, and when a problem begins and ends."}
	for _, p := range leadingProblems(o.Status) {
		if !o.Job || !isHalfDone(p) {
			lines = append(lines, "At present: "+rewordForOwner(p, o.Status).What)
		}
	}
	n := api.Notification{ID: fmt.Sprintf("%s-test-%d", o.Status.Node, o.At.UnixNano()), State: api.AlertTest, Severity: api.Info, Open: len(l.Open), Problems: []api.Alert{}}
	return withText(n, o, "test message", lines)
}

// leadingProblems returns one problem for each incident, and one for all services that have the same.
func leadingProblems(s api.Status) (leads []api.Problem) {
	for _, incident := range s.Incidents() {
		leads = append(leads, incident.Problem)
	}
	return api.FoldApps(leads)
}

// withText begins the message with its title, since a script may pass on nothing else.
func withText(n api.Notification, o Observation, title string, lines []string) api.Notification {
	n.At, n.Cluster, n.Sender = sanitize.Time(o.At).Truncate(time.Second), o.Status.Cluster, o.Status.Node
	n.Title = "[" + n.Cluster + "] " + sanitize.Text(title, 160)
	n.Message = "[" + n.Cluster + "] " + title + "\n"
	for i, line := range lines {
		if len(n.Message)+len(line) > maxText {
			n.Message += fmt.Sprintf("And %d more.\n", len(lines)-i)
			break
		}
		n.Message += line + "\n"
	}
	n.Message += "\nSeen from " + n.Sender + ", " + o.At.Format("2006-01-02 15:04 MST") + "."
	if n.Open > 0 {
		n.Message += " Details: `relevo status`"
	}
	return n
}
