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
	maxText     = 3000 // bytes before the footer: ntfy and Telegram take 4096
	maxDetailed = 4    // problems with reason and advice in the text
	maxAlerts   = 64
	maxEffects  = 12       // among the alerts, for each cause: those of a hundred services must leave room for the next one
	maxJSON     = 24 << 10 // of the problems in one notification
)

var (
	severities = []api.Severity{api.Critical, api.Warning, api.Info}
	states     = []api.AlertState{api.AlertBegan, api.AlertFlapping, api.AlertEnded}
	prefixes   = map[api.AlertState]string{api.AlertFlapping: "Flapping: ", api.AlertEnded: "Resolved: "}
)

// clean bounds the texts of a problem and makes one line of each: they may quote anybody on the network.
func clean(p api.Problem) api.Problem {
	for _, text := range []*string{&p.What, &p.Why} {
		*text = sanitize.Line(sanitize.Text(*text, 400), 400)
	}
	p.Do = sanitize.Line(sanitize.Text(p.Do, sanitize.MaxText), sanitize.MaxText) // half a command helps nobody
	for _, name := range []*string{&p.Values.Node, &p.Values.Other, &p.Values.Name, &p.Incident, (*string)(&p.Code), (*string)(&p.Case)} {
		*name = sanitize.Line(*name, 128)
	}
	return p
}

// rank returns the index in severities of the worst problem. The effects of a planned shutdown are no alarm either.
func (c change) rank() int {
	rank := len(severities) - 1
	if c.state == api.AlertEnded || c.problems[0].Severity == api.Info {
		return rank
	}
	for _, p := range c.problems {
		rank = min(rank, max(0, slices.Index(severities, p.Severity)))
	}
	return rank
}

func (c change) remark() string {
	switch {
	case c.state == api.AlertFlapping:
		return fmt.Sprintf(" (it comes and goes; the next message follows when it has been stable for %.0f minutes)", calmTime.Minutes())
	case c.episodes > 1:
		return fmt.Sprintf(" (stable now, after at least %d occurrences)", c.episodes)
	}
	return ""
}

// names reports whether the summary of c tells of other already: a lost quorum names its unreachable hosts.
func (c change) names(other change) bool {
	node, ofHost := strings.CutPrefix(other.key, hostPrefix)
	return ofHost && other.state == c.state && c.problems[0].Code == api.CodeNoQuorum && c.state == api.AlertBegan && slices.Contains(hostsOf(c.problems[0]), node)
}

func compose(o Observation, changes []change, failovers []api.Change, open int) api.Notification {
	slices.SortStableFunc(changes, func(a, b change) int {
		return cmp.Or(a.rank()-b.rank(), slices.Index(states, a.state)-slices.Index(states, b.state), cmp.Compare(a.problems[0].Severity, b.problems[0].Severity))
	})
	n := newNotification(o.Status, o.At, "")
	n.Open, n.State, n.Severity = open, api.AlertFailover, api.Warning
	title, more := "", 0
	titleSaysDown := false
	if len(changes) > 0 {
		more = len(slices.DeleteFunc(slices.Clone(changes[1:]), changes[0].names))
		title, titleSaysDown = changes[0].headline(o.Status)
		title = sanitize.Text(title, 160)
		n.State, n.Severity = changes[0].state, severities[changes[0].rank()]
	}
	var lines []string
	if page := o.rescuePage(); page != "" { // first, since some services cut a message short
		lines = append(lines, "If the missing hosts cannot be brought back, "+sanitize.Line(o.Status.Rescue.Node, 64)+" can go on without them: "+page)
	}
	lines = append(lines, incidentLines(o, changes, failovers)...)
	for _, c := range failovers {
		r := reportOf(c, o.Status)
		n.Failovers = append(n.Failovers, r)
		lines = append(lines, failoverText(r, c, o))
		if serves(o.Status) || len(changes) == 0 { // an outage matters more
			title = failoverTitle(r)
			titleSaysDown = false
			more = len(slices.DeleteFunc(slices.Clone(changes), func(other change) bool { return other.key == hostPrefix+c.Previous })) + len(failovers) - 1
		}
	}
	if len(failovers) > 0 {
		lines[len(lines)-1] += "\n" + stillDown(o.Status)
		if n.Severity == api.Info {
			n.Severity = api.Warning
		}
	}
	if n.Severity == api.Warning && titleSaysDown { // the outage itself may be too young to be among the changes
		n.Severity = api.Critical
	}
	if incident := incidentTitle(o.Status, changes); incident != "" {
		title, more = incident, 0
	}
	if n.Reminder = len(failovers) == 0 && !slices.ContainsFunc(changes, func(c change) bool { return !c.repeats }); n.Reminder {
		title = "Still: " + title
	}
	if n.Title += title; more > 0 {
		n.Title += fmt.Sprintf(" (and %d more)", more)
	}

	size := 0
	for _, c := range changes {
		for _, p := range c.problems[:min(len(c.problems), maxEffects+1)] {
			p = clean(p)
			encoded, _ := sanitize.JSON(p) // strings always encode
			size += len(encoded)
			if size <= maxJSON && len(n.Problems) < maxAlerts {
				n.Problems = append(n.Problems, api.Alert{State: c.state, Cause: c.key, Problem: p})
			}
		}
	}
	n.Message = body(append(lines, causeLines(folded(changes), o.Status, maxText-len(strings.Join(lines, "\n")))...), o.Status, o.At)
	return n
}

// folded keeps only the first of a change that many services have.
func folded(changes []change) (out []change) {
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
			out[first].likewise = append(out[first].likewise, api.AppTitle(clean(p).Values.Name))
		}
	}
	return out
}

// causeLines describes the changes. Reasons, advice and effects get only the room that the causes leave, so that no
// later message ends a problem which the owner has never read of.
func causeLines(changes []change, s api.Status, room int) (lines []string) {
	for _, c := range changes {
		line := cmp.Or(prefixes[c.state], "Problem: ") + c.summary(s) + c.remark()
		if len(c.likewise) > 0 {
			line += "; similarly " + api.SomeOf(c.likewise)
		}
		lines = append(lines, line)
		room -= len(line) + 1
	}
	add := func(i int, text string) bool {
		fits := len(text) < room
		if fits {
			lines[i] += text
			room -= len(text)
		}
		return fits
	}
	detailed := 0
	ofServices := slices.ContainsFunc(changes, func(c change) bool { return c.state != api.AlertEnded && c.problems[0].LeadsIncident() })
	for i, c := range changes {
		if c.problems[0].LeadsIncident() { // the lines of its services tell the rest
			continue
		}
		for j, p := range api.FoldApps(c.problems) {
			told := clean(forOwner(clean(p), s))
			brief := ofServices && strings.HasPrefix(c.key, hostPrefix) // The services matter more than their host.
			if brief {
				told.Why = ""
			}
			if (j == 0 || (add(i, "\nAlso: "+told.What) && !brief)) && detailed < maxDetailed {
				add(i, details(told))
			}
			detailed++
		}
	}
	return lines
}

func details(p api.Problem) string {
	text := ""
	if p.Why != "" {
		text += "\n  Why: " + p.Why
	}
	if p.Do != "" {
		text += "\n  Do: " + p.Do
	}
	return text
}

// Test returns a test message. It lists the present problems, since a new target has missed their beginning.
func Test(o Observation, l Ledger) api.Notification {
	s, at := o.Status, o.At
	n := newNotification(s, at, "test message")
	n.ID = fmt.Sprintf("%s-test-%d", s.Node, at.UnixNano())
	n.State = api.AlertTest
	n.Severity = api.Info
	n.Open = len(l.Open)
	lines := []string{"relevo reports here each failover, and when a problem begins and ends."}
	for _, p := range leadingProblems(s) {
		if !o.Job || !isHalfDone(p) {
			lines = append(lines, "At present: "+clean(forOwner(p, s)).What)
		}
	}
	n.Message = body(lines, s, at)
	return n
}

// leadingProblems returns one problem for each incident, and one for all services that have the same.
func leadingProblems(s api.Status) (leads []api.Problem) {
	for _, incident := range s.Incidents() {
		leads = append(leads, incident.Problem)
	}
	return api.FoldApps(leads)
}

func newNotification(s api.Status, at time.Time, title string) api.Notification {
	return api.Notification{At: sanitize.Time(at).Truncate(time.Second), Cluster: s.Cluster, Sender: s.Node, Title: "[" + s.Cluster + "] " + title, Problems: []api.Alert{}}
}

func body(lines []string, s api.Status, at time.Time) string {
	var b strings.Builder
	for i, line := range lines {
		if b.Len()+len(line) > maxText {
			fmt.Fprintf(&b, "And %d more: see `relevo status`.\n", len(lines)-i)
			break
		}
		b.WriteString(line + "\n")
	}
	fmt.Fprintf(&b, "\nNow: %s. Problems: %d.\nSeen from %s, %s.", sanitize.Line(s.Headline(), 300), len(leadingProblems(s)), s.Node, at.Format("2006-01-02 15:04 MST"))
	return b.String()
}
