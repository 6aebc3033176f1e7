package status

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
)

// TestDoctorAgreesWithStatus checks in every state of a cluster that `relevo doctor` says about the quorum, the
// failover, this host's copy and the virtual IP what `relevo status` says, and what to do.
func TestDoctorAgreesWithStatus(t *testing.T) {
	vip := netip.MustParseAddr("10.0.0.100")
	states, first := 0, map[string]bool{}
	eachState(func(st state) {
		states++
		in := st.observed()
		if st.own[0] == 'n' {
			in.candidate = &config.Candidate{VIP: &config.VIP{Address: netip.PrefixFrom(vip, 24), Port: 6443}}
		}
		s := merge(in)
		found := in.diagnose(s, controlplane.Facts{Kind: "k3s"})
		wrong := disagreements(s, found)
		for _, here := range []bool{true, false} {
			for _, other := range []string{"", "b8:27:eb:1:2:3"} {
				seen := SeenVIP{IP: vip, Here: here, Other: other}
				wrong = append(wrong, addressDisagreements(s, seen, seen.Finding(&s))...)
			}
		}
		for _, w := range wrong {
			if !first[w] {
				first[w] = true
				t.Errorf("%s\n%+v\n%s\n%+v\n%+v\n%+v", w, st, s.Headline(), s.Failover, s.Standbys, found)
			}
		}
	})
	if states < 10000 {
		t.Errorf("only %d states", states)
	}
}

// disagreements lists what cannot be true together in a status and in what the doctor found on the same host.
func disagreements(s api.Status, found []api.Finding) (out []string) {
	must := func(ok bool, format string, args ...any) {
		if !ok {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	results := map[string]api.Finding{}
	for _, f := range found {
		results[f.Check] = f
		must(f.What != "" && (f.Result == api.FindingOK) == (f.Do == ""), "%s has no action, or one too much: %+v", f.Check, f)
		must(!strings.Contains(f.Do, "relevo doctor` on "+s.Node+" "), "%s sends people to where they are: %+v", f.Check, f)
	}
	ok := func(check string) bool { return results[check].Result == api.FindingOK }
	must(ok("quorum") == (s.Quorum.HaveQuorum && s.Quorum.Online == s.Quorum.Voters), "the quorum")
	serves := s.Master != nil && s.Master.State == api.MasterServes && (s.Master.HasWorkingAPI() || s.Master.API == "")
	must(ok("failover") == (s.Quorum.HaveQuorum && serves && s.Failover.Possible), "the failover")
	must(!ok("failover") || strings.Contains(results["failover"].What, s.Failover.To+" would take over"), "who would take over")
	i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == s.Node })
	_, told := results["takeover"]
	must(told == (i >= 0 && s.Quorum.HaveQuorum), "whether this host is a standby")
	if told {
		must(ok("takeover") == (s.Standbys[i].Ready && s.Standbys[i].Why == ""), "this host is ready, and not")
		must(strings.Contains(results["takeover"].What, s.Standbys[i].Why), "another reason than %q", s.Standbys[i].Why)
	}
	return out
}

func addressDisagreements(s api.Status, seen SeenVIP, f api.Finding) (out []string) {
	must := func(ok bool, what string) {
		if !ok {
			out = append(out, fmt.Sprintf("the address (here: %v, at another device: %q): %s: %+v", seen.Here, seen.Other, what, f))
		}
	}
	must((f.Result == api.FindingOK) == (f.Do == ""), "no action, or one too much")
	anywhere := seen.Here || seen.Other != ""
	if f.Result == api.FindingOK {
		must(anywhere || s.Term == 0, "no host has it, and that is right")
		must(s.Master == nil || s.Master.State == api.MasterServes && seen.Here == (s.Master.Node == s.Node), "it is not where the master is")
		must(s.VIP == nil || s.VIP.Held == seen.Here, "the status has it elsewhere")
	}
	must(s.Master == nil || strings.Contains(f.What, s.Master.Node) || s.Master.Node == s.Node, "it does not name the master")
	return out
}

// TestDoctorTellsTheBlocker: what keeps a standby from taking over is told by both commands, once, and with what
// to do.
func TestDoctorTellsTheBlocker(t *testing.T) {
	missing := controlplane.Obstacle{Blocks: true, What: "the unit kine.service is not-found", Do: "install it"}
	for _, c := range []struct {
		reason  lease.Reason
		why, do string
		found   []controlplane.Obstacle
	}{
		{lease.ReasonObstacle, readiness.DescribeObstacle(missing), "install it", []controlplane.Obstacle{missing}},
		{lease.ReasonIdentityOutside, `its copy is not complete: identity entry "/etc/x": it is not below the identity in this host's configuration: /etc/y`, "`identity:` under candidate.control_plane", nil},
	} {
		in := healthy()
		in.candidate = &config.Candidate{}
		own := in.answers["n1"]
		own.Standby = &api.Standby{Node: "n1", Reason: c.reason, Why: c.why}
		own.Findings = c.found
		in.answers["n1"] = own
		s := merge(in)
		tellers := 0
		for _, f := range in.diagnose(s, controlplane.Facts{}) {
			if strings.Contains(f.What, "kine.service") || strings.Contains(f.What, "/etc/x") {
				tellers++
				if f.Check != "takeover" || f.Result != api.FindingWrong || !strings.Contains(f.Do, c.do) {
					t.Errorf("%+v", f)
				}
			}
		}
		if tellers != 1 {
			t.Errorf("%d findings tell %q: %+v", tellers, c.why, in.diagnose(s, controlplane.Facts{}))
		}
		if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
			return p.What == "the standby n1 is not ready" && strings.Contains(p.Do, "on n1: ") && strings.Contains(p.Do, c.do)
		}) {
			t.Errorf("the status does not tell it: %+v", s.Problems)
		}
	}
}
