package status

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
)

// state is one state of a cluster. n1 holds the term, n2 and n5 are standbys, v3 and v4 only vote, and
// m6 does neither. The first of n1, n2, v3, v4, n5 vote.
type state struct {
	master  string // a phase of its lease, or see masters
	n2      string // see copies
	n5      bool   // it is there, and ready
	pause   quorum.PausePhase
	voters  int
	off     int  // how many of v3 and v4 are off
	arbiter bool // if there is a majority, it has an arbiter
	special string
	own     string // the host that is asked
}

var (
	masters = []string{"never", "released", "off", "silent", "standby", "named", "promoting", "master", "api fails", "api unknown", "unfit", "stopping", "releasing"}
	copies  = []string{"ready", "stale", "incomplete", "never", "off"}
	pauses  = []quorum.PausePhase{quorum.Running, quorum.Paused, quorum.Resuming}
	// special has what is rare and goes with any of the other conditions.
	special = []string{"", "flapping", "young", "arbiter silent", "unknown CA", "view unknown", "leaving", "suspended"}
)

func eachState(f func(state)) {
	for _, m := range masters {
		for _, n2 := range copies {
			for _, n5 := range []bool{true, false} {
				for _, p := range pauses {
					for voters := 1; voters <= 5; voters++ {
						for off := range min(max(voters-1, 1), 3) {
							if voters%2 == 0 && off > 0 {
								continue // 2 and 4 voters are there only while a host joins or leaves
							}
							for _, arbiter := range []bool{true, false} {
								for _, sp := range special {
									for _, own := range []string{"n1", "n2", "v3", "m6"} {
										s := state{m, n2, n5, p, voters, off, arbiter, sp, own}
										if s.alive(own) && (sp == "" || own == "m6" && voters == 3) {
											f(s)
										}
									}
								}
							}
						}
					}
				}
			}
		}
	}
}

// alive reports whether a host answers.
func (s state) alive(node string) bool {
	switch node {
	case "n1":
		return s.master != "off" && s.master != "silent"
	case "n2":
		return s.n2 != "off"
	case "v3":
		return s.off < 1
	case "v4":
		return s.off < 2
	case "n5":
		return s.n5
	}
	return true
}

const (
	stateNow    = lease.Time(24 * time.Hour)
	nobodyReady = "no host is ready to take over"
	maxLag      = 10 * time.Second
)

// silence is how long ago the master was last heard.
func (s state) silence() time.Duration {
	if s.alive("n1") && s.master != "released" {
		return 0
	}
	return 5 * time.Minute
}

// reports returns what the standbys tell of themselves.
func (s state) reports() map[string]lease.CandidateReport {
	out := map[string]lease.CandidateReport{}
	if s.n2 != "off" {
		r := lease.CandidateReport{Node: "n2", Machine: 2, Ready: s.n2 != "incomplete", Revision: 90, FreshAge: s.silence(), NeverPromote: s.n2 == "never"}
		if s.n2 == "stale" {
			r.FreshAge += 4 * time.Minute
		}
		if !r.Ready {
			r.Reason, r.Why = lease.ReasonIncomplete, "its copy is not complete"
		}
		out["n2"] = r
	}
	if s.n5 {
		out["n5"] = lease.CandidateReport{Node: "n5", Machine: 5, Ready: true, Revision: 95, FreshAge: s.silence()}
	}
	return out
}

// forecast has a real arbiter judge the state.
func (s state) forecast() *mastership.Forecast {
	a := lease.NewArbiter("x", lease.Timings{TTL: 6 * time.Second}, lease.Policy{MaxLag: maxLag, MaxFailovers: 2})
	fact := lease.Fact{Term: 3, Holder: "n1", Machine: 1, Released: s.master == "released", Pause: lease.PausePhase(s.pause), InSync: []string{"n1", "n2", "n5"}, ServedTerm: 3, Voters: s.voters}
	if s.master == "never" {
		fact = lease.Fact{Pause: fact.Pause, Voters: s.voters}
	}
	heard := stateNow - s.silence()
	led := heard - time.Hour
	if s.special == "young" {
		led = stateNow
	}
	if s.special == "flapping" {
		a.Step(led, lease.FailedOver{Term: 2, At: stateNow - 20*time.Minute})
		a.Step(led, lease.FailedOver{Term: 3, At: stateNow - 10*time.Minute})
	}
	a.Step(led, fact)
	a.Step(led, lease.Led{})
	if s.special != "young" {
		if s.master != "never" && s.master != "released" {
			a.Step(heard, lease.Renewal{ID: 1, From: "n1", Machine: 1, Term: 3, Serving: true})
			a.Step(heard, lease.Confirmed{ID: 1, OK: true})
		}
		for _, r := range s.reports() {
			a.Step(stateNow, lease.Reported{CandidateReport: r})
		}
	}
	j := a.Judge(stateNow)
	return &mastership.Forecast{Possible: j.Possible, To: j.To, Why: j.Why, Notes: j.Notes, Evidence: j.Evidence, Over: j.Over, Young: a.JustElected(stateNow), Settling: a.Settling(stateNow),
		Blockers: j.Blockers, Verdicts: j.Verdicts}
}

// observed returns what the asked host learns in the state.
func (s state) observed() observations {
	in := observations{maxLag: maxLag, answers: map[string]Summary{}, failed: map[string]error{}, unknownCA: s.special == "unknown CA",
		own:         api.Status{Cluster: "home", Node: s.own, Term: 3, Role: api.RoleMember},
		view:        cluster.View{Term: 3, Holder: "n1", Released: s.master == "released", Pause: quorum.Pause{Phase: s.pause, By: "ann"}},
		ownProblems: faults{leaving: s.special == "leaving", suspended: s.special == "suspended"}.problems()}
	if s.master == "never" {
		in.own.Term, in.view.Term, in.view.Holder = 0, 0, ""
	}
	online := 0
	for i, node := range []string{"n1", "n2", "v3", "v4", "n5", "m6"} {
		m := gossip.Member{Node: node, Addr: "10.0.0.1", Status: gossip.Alive}
		voter := i < s.voters
		if voter || node[0] == 'n' {
			in.view.Servers = append(in.view.Servers, quorum.Server{Node: node, Voter: voter})
		}
		switch {
		case s.alive(node):
			in.answers[node] = s.summary(node)
			if voter {
				online++
				if in.view.Arbiter == "" || node == "v3" {
					in.view.Arbiter = node
				}
			}
		case s.master == "silent" && node == "n1":
			in.failed[node] = errors.New("no route to host")
		default:
			m.Status = gossip.Failed
		}
		in.members = append(in.members, m)
	}
	if !s.arbiter || 2*online <= s.voters {
		in.view.Arbiter = ""
	}
	if a, ok := in.answers[in.view.Arbiter]; ok && s.special != "arbiter silent" {
		a.Forecast = s.forecast()
		in.answers[in.view.Arbiter] = a
	}
	if s.special == "view unknown" {
		in.view, in.viewErr = cluster.View{}, errors.New("the store is closed")
	}
	in.own.Role = in.answers[s.own].Role
	return in
}

// summary returns how a host that answers describes itself.
func (s state) summary(node string) Summary {
	out := Summary{Role: api.RoleMember, Phase: "none", Lease: -1, Term: 3}
	if r, ok := s.reports()[node]; ok {
		age, rev := r.FreshAge.Seconds(), r.Revision
		out.Role, out.Phase = api.RoleStandby, "standby"
		out.Standby = &api.Standby{Node: node, Ready: r.Ready, Why: r.Why, Reason: r.Reason, LagSeconds: &age, Revision: &rev, Never: r.NeverPromote}
	}
	if node != "n1" {
		return out
	}
	out.Role, out.Phase = api.RoleStandby, s.master
	works, fails := "", "etcd failed"
	switch s.master {
	case "never", "released":
		out.Phase = "standby"
	case "unfit":
		out.Unfit = "its disk is full"
		fallthrough
	case "master":
		out.APIError = &works
		fallthrough
	case "api unknown":
		out.Phase, out.Lease = "master", 5
	case "api fails":
		out.Phase, out.Lease, out.APIError = "master", 5, &fails
	}
	if out.Phase == "master" || out.Phase == "promoting" {
		out.Role = api.RoleMaster
	}
	if out.Phase == "standby" || out.Phase == "named" {
		out.Standby = &api.Standby{Node: node, Why: "it gave the term back a moment ago"}
	}
	return out
}

// TestStatusNeverContradictsItself checks in every state that all sentences of a status can be true
// together, and that each problem tells why, and what to do.
func TestStatusNeverContradictsItself(t *testing.T) {
	states, first := 0, map[string]bool{}
	eachState(func(st state) {
		states++
		s := merge(st.observed())
		for _, w := range contradictions(s) {
			if !first[w] { // many states share each
				first[w] = true
				t.Errorf("%s\n%+v\n%s\n%+v %+v\n%+v", w, st, s.Headline(), s.Failover, s.Standbys, s.Problems)
			}
		}
	})
	if states < 10000 {
		t.Errorf("only %d states", states)
	}
}

// contradictions lists what cannot be true together in a status, and problems that leave a person
// alone.
func contradictions(s api.Status) (out []string) {
	line := s.Headline()
	must := func(ok bool, format string, args ...any) {
		if !ok {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	var all strings.Builder
	for _, p := range s.Problems {
		all.WriteString(p.What + "\n" + p.Why + "\n" + p.Do + "\n")
	}
	text := all.String()
	said := func(part string) bool { return strings.Contains(text, part) }
	out = append(out, unhelpful(s.Problems)...)
	for i, p := range s.Problems {
		must(!slices.ContainsFunc(s.Problems[:i], func(q api.Problem) bool { return q.What == p.What }), "%q is there twice", p.What)
	}
	serves := s.Master != nil && s.Master.State == api.MasterServes
	must(strings.Contains(line, " is master in term") == serves, "the first line and the master differ")
	must((s.Master == nil) == strings.HasPrefix(line, "no master"), "the first line and the master differ")
	if s.Master != nil {
		n := s.Master.Node
		must(!said("there is no master"), "there is a master, and none")
		must(!serves || !said(n+" does not answer") && !said("member "+n+" is lost"), "the master is missing, and serves")
		must(s.Master.State != api.MasterUnknown || said(n+" does not answer") || !s.Quorum.HaveQuorum, "nothing is said about the silent master")
		must(s.Master.State != api.MasterUnknown || s.Master.LeaseRemaining == nil && s.Master.API == "", "a silent master tells something")
	}
	must(s.Role != api.RoleMaster || s.Master != nil && s.Master.Node == s.Node, "this host is the master, and is not")
	must(s.Quorum.HaveQuorum || !s.Failover.Possible && strings.Contains(line, "no quorum"), "without a quorum a standby would take over")
	must(s.Failover.Possible || len(s.Failover.Why) > 0, "no reason why a failover is not possible")
	must(s.Failover.Possible || !said(" takes over as soon as") && !said("seconds: n"), "a standby takes over, and a failover is not possible")
	if s.Failover.Possible {
		must(s.Failover.To != "" && s.Pause == nil, "a failover goes nowhere, or is paused")
		must(!said("a failover would not work") && !said("no standby can take over") && !said("no automatic failover"), "a failover would work, and not")
		must(!strings.Contains(line, "no standby ready"), "a failover is possible with no standby ready")
	}
	for _, st := range s.Standbys {
		must(s.Master == nil || st.Node != s.Master.Node, "the master is its own standby")
		must(st.Ready || st.Why != "", "no reason why %s is not ready", st.Node)
		must(st.Ready || !s.Failover.Possible || s.Failover.To != st.Node, "a failover goes to %s, which is not ready", st.Node)
		if st.Ready {
			must(!said("standby "+st.Node+" is not ready") && !strings.Contains(line, "no standby ready"), "%s is ready, and not", st.Node)
			must(!said(nobodyReady) && !said(st.Node+": not ready"), "%s is ready, and the arbiter says that it is not", st.Node)
		}
	}
	if len(s.Problems) == 0 {
		must(serves && s.Quorum.HaveQuorum && s.Failover.Possible, "all is well, and yet something is missing")
	}
	return out
}

func TestCountdownHasItsSeconds(t *testing.T) {
	var in observations
	in.answers = map[string]Summary{"": {Forecast: &mastership.Forecast{Verdicts: []lease.Verdict{{Node: "n2", Reason: lease.ReasonAwaitsNewer, Countdown: 7 * time.Second}}}}}
	got := in.explainSilentMaster(problemList{{Code: api.CodeMasterSilent, Values: about{Node: "n1"}}}, api.Status{Quorum: api.Quorum{Voters: 3}})
	if want := (about{Node: "n1", Other: "n2", Name: "7", Seconds: 7}); got[0].Values != want {
		t.Errorf("%+v", got)
	}
}
