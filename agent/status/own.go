package status

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/avahi"
)

// faults holds what is wrong with the parts of this agent.
type faults struct {
	awaited     []string // members without whose answer this host does not become the master
	leaving     bool
	suspended   bool  // its vote is not renewed yet
	names       error // two hosts have one name
	hooks       []hooks.Problem
	config      error // a mistake in the configuration file
	http        error // of the page with the metrics
	unannounced []avahi.Published
	node        string // why conditions are not written to Kubernetes
}

// ownProblems returns what is wrong with the parts of this agent, and what its features report.
func (r *Reporter) ownProblems() []api.Problem {
	f := faults{
		leaving:   r.parts.Membership.IsLeaving(),
		suspended: r.cluster.Quorum.Suspended(),
		names:     r.cluster.Pool.Err(),
		hooks:     r.parts.Hooks.Problems(),
		config:    r.parts.ConfigFile.Check(),
		http:      r.cluster.API.TCPErr(),
		node:      r.parts.Events.NodeError(),
	}
	if nodes := r.cluster.Awaited.Load(); nodes != nil {
		f.awaited = *nodes
	}
	for _, p := range r.cluster.Announcements.Published() {
		isNew := p.State == avahi.Waiting && time.Since(p.Since) < time.Minute // its name is being checked
		if p.State != avahi.Announced && !isNew && time.Since(r.cluster.Started) > time.Minute && r.cluster.Config.MDNS.Backend != "off" {
			f.unannounced = append(f.unannounced, p)
		}
	}
	return append(r.featureProblems(), f.problems()...)
}

// featureProblems returns what the features report. It gossips a digest of the problems that the others have to remember.
func (r *Reporter) featureProblems() (problems []api.Problem) {
	for _, feature := range r.parts.Features.Problems {
		problems = append(problems, feature.Problems()...)
	}
	r.cluster.SetTag(cluster.TagProblems, digestOf(persistent(problems), r.cluster.Live.Load().AcceptManualFailover))
	return problems
}

func (f faults) problems() []api.Problem {
	var out problemList
	if f.leaving {
		out.warn(api.CodeLeft, about{},
			"this host has left the cluster",
			"a person had it leave, and its agent still runs",
			"`sudo systemctl disable --now relevo` stops its agent; `sudo relevo join TOKEN`, with a token from a member, lets it join again")
	}
	if awaited := strings.Join(f.awaited, " and "); awaited != "" {
		out.critical(api.CodeAwaited, boards(f.awaited), "this host does not become the master before it has an answer from "+awaited,
			"it votes alone, and the others may have got another master while it was off; they have been seen, but are silent or refuse this host",
			"run `relevo status` on "+awaited+"; if it shows no other master, repair that host, or switch it off and `sudo systemctl restart relevo` here")
	}
	if f.suspended {
		out.warn(api.CodeVoteSuspended, about{},
			"the vote of this host does not count until the other voters have renewed it",
			"the vote on its disk was damaged, or older than what this host had promised with it: an older copy of the disk may have been put back",
			"wait: they do it within seconds if all of them are up; if one is off, switch it on")
	}
	if f.names != nil {
		out.critical(api.CodeNameTwice, about{}, "another host has the name of this host", f.names.Error(), renameAdvice)
	}
	for _, p := range f.hooks {
		out.warn(api.CodeHook, about{Name: p.Path},
			"the hook "+p.Path+" does not work",
			p.Why,
			cmp.Or(p.Do, "correct that; `journalctl -u relevo` has what the hook wrote"))
	}
	if f.config != nil {
		out.warn(api.CodeConfig, about{},
			"the configuration file has a mistake: the agent goes on with the settings from before, and may not start again",
			f.config.Error(),
			"correct it, then `sudo relevo config check` and `sudo systemctl reload relevo`")
	}
	if f.http != nil {
		out.warn(api.CodeMetrics, about{},
			"the metrics page is not served",
			f.http.Error(),
			"correct `http.listen` "+api.InConfig+", then `sudo systemctl restart relevo`")
	}
	alike := map[string]int{}
	for _, p := range f.unannounced {
		alike[p.Reason]++
	}
	for _, p := range f.unannounced { // One cause, such as a limit, may concern hundreds.
		what := "the service " + p.Name + " is not announced"
		if n := alike[p.Reason]; n == 0 {
			continue
		} else if n > 1 {
			what = fmt.Sprintf("the service %s and %d more are not announced", p.Name, n-1)
		}
		delete(alike, p.Reason)
		out.warn(api.CodeUnannounced, about{Name: p.Name},
			what,
			cmp.Or(p.Reason, "nothing has announced it yet"),
			"`relevo services` shows all of them; `systemctl status avahi-daemon` whether it can announce")
	}
	if f.node != "" {
		out.warn(api.CodeConditionsUnwritten, about{},
			"this host's conditions are not written to Kubernetes",
			f.node,
			"check the section `kubernetes` of the configuration, and its token: `sudo relevo config check`")
	}
	return out
}

// renameAdvice helps if two hosts have one name.
const renameAdvice = "rename one of the two with `sudo relevo rename NAME`"
