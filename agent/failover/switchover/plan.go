package switchover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/replica"
)

// Limits of the checks. The whole request has to be answered within 30 s.
const (
	compareTimeout      = 15 * time.Second // of the comparison of the whole replica
	tailCompareTimeout  = 4 * time.Second  // of each of the two comparisons of its newest part
	targetChecksTimeout = 5 * time.Second  // of the standby's own checks
	prepareLimit        = 15 * time.Second // the standby's read-ahead must end this long after the checks began
)

// minComparedRows is how many revisions the last attempt compares. It is small because one revision can exceed a megabyte.
const minComparedRows = 20

// plan checks whether a switchover from this master would work. to names the standby; "" = the best one.
func (s *Switcher) plan(ctx context.Context, to string) api.Plan {
	state := s.cluster.Quorum.State()
	plan := api.Plan{From: s.node, To: to, Term: state.Term}
	forecast, err := s.mastership.ForecastSettled(ctx, to)
	if err == nil && plan.To == "" {
		plan.To = forecast.To
	}
	plan.Add(api.Checked("quorum", err, "a majority of the voters is there, the arbiter is "+s.cluster.Quorum.Leader(),
		"bring the missing voters back: `relevo members` shows which"))
	plan.Add(pauseCheck(state.Pause))
	plan.Add(s.masterCheck())
	for _, obstacle := range s.readiness.EndpointObstacles(ctx) {
		plan.Add(api.Finding{Check: "endpoint", Result: api.FindingWarning, What: obstacle.What, Do: obstacle.Do})
	}
	if plan.To == "" {
		what := "no standby is ready to take over: " + strings.Join(forecast.Why, "; ")
		plan.Add(api.Finding{Check: "standby", Result: api.FindingWrong, What: what, Do: "`relevo status` tells what each standby lacks"})
		return plan
	}
	if err == nil {
		plan.Add(mastership.StandbyCheck(plan.To, forecast))
	}
	m, ok := s.cluster.Member(plan.To)
	if !ok || m.Status != gossip.Alive {
		plan.Add(api.Finding{Check: "standby", Result: api.FindingWrong, What: plan.To + " is not there", Do: "`relevo members` shows who is"})
		return plan
	}
	var wg sync.WaitGroup
	var targetFindings, addonFindings []api.Finding
	if s.addonCheck != nil {
		wg.Go(func() { addonFindings = s.addonCheck(ctx, plan.To) })
	}
	wg.Go(func() { targetFindings = s.runTargetChecks(ctx, plan.To, state.Term) })
	data := s.dataCheck(ctx, &plan)
	wg.Wait()
	plan.Add(data)
	plan.Add(warnOfRival(targetFindings, s.rivalAddress())...)
	plan.Add(addonFindings...)
	plan.Possible = len(plan.Wrong()) == 0
	return plan
}

// rivalAddress returns the hardware address of another device that answers for the virtual IP, as this master has
// heard; "" = none does.
func (s *Switcher) rivalAddress() string {
	if s.host == nil || s.host.Address == nil {
		return ""
	}
	state, err := s.host.Address.State()
	if err != nil {
		return ""
	}
	return state.Rival
}

// warnOfRival turns the standby's good finding about the virtual IP into a warning if this master knows a rival device
// with that address. The standby has probed only once, and this master may have answered first.
func warnOfRival(found []api.Finding, rival string) []api.Finding {
	for i, f := range found {
		if f.Check == checkVIP && f.Result == api.FindingOK && rival != "" {
			what := rival + " answers for it, too: a duplicate address"
			found[i] = api.Finding{Check: checkVIP, Result: api.FindingWarning, What: what, Do: adviseDuplicateAddress}
		}
	}
	return found
}

// pauseCheck refuses a switchover while the cluster is paused.
func pauseCheck(p quorum.Pause) api.Finding {
	var err error
	if p.Phase != quorum.Running {
		err = fmt.Errorf("the cluster is %s, by %s: no host would follow", p.Phase, cmp.Or(p.By, "nobody"))
	}
	return api.Checked("pause", err, "automatic promotion is on", "relevo resume")
}

// masterCheck warns if this master's API does not work. It only warns, because a broken API must not block a switchover.
func (s *Switcher) masterCheck() api.Finding {
	if state := s.mastership.APIState(); state != nil && state.Why != "" {
		return api.Finding{Check: "master", Result: api.FindingWarning, What: "the API of " + s.node + " " + state.Fault.Describe(state.Why)}
	}
	return api.Finding{Check: "master", Result: api.FindingOK, What: s.node + " serves"}
}

// dataCheck has the standby compare its whole replica with the datastore, and records in plan up to which revision
// they are equal. If that takes too long, it compares only the newest revisions, and warns.
func (s *Switcher) dataCheck(ctx context.Context, plan *api.Plan) api.Finding {
	prove := func(after int64, limit time.Duration) (proof replica.Proof, err error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		err = s.cluster.Port.PostJSON(ctx, plan.To, drain.PathProve, drain.ProveRequest{Term: plan.Term, After: after}, &proof)
		return proof, err
	}
	begin := time.Now()
	proof, err := prove(0, compareTimeout)
	took := time.Since(begin).Round(time.Millisecond)
	finding := api.Finding{Check: "data", Result: api.FindingOK}
	finding.What = fmt.Sprintf("the replica on %s is equal: %v, compared in %v", plan.To, proof, took)
	adviseVerify := fmt.Sprintf("`relevo replica verify %s` finds the rows and copies anew", plan.To)
	for _, rows := range []int64{drain.TailRows, minComparedRows} {
		if !errors.Is(err, context.DeadlineExceeded) {
			break
		}
		head := int64(s.readiness.LastOwnRevision())
		if revision, err := s.readiness.OwnRevision(ctx); err == nil {
			head = int64(revision)
		}
		proof, err = prove(max(0, head-rows), tailCompareTimeout)
		finding.Result = api.FindingWarning
		finding.Do = adviseVerify
		finding.What = fmt.Sprintf("the whole replica was not compared within %v; the newest part is equal: %v", compareTimeout, proof)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		what := fmt.Sprintf("%s has not compared even the newest %d revisions within %v", plan.To, minComparedRows, tailCompareTimeout)
		return api.Finding{Check: "data", Result: api.FindingWrong, What: what, Do: "try again when both hosts are less busy"}
	}
	if err != nil {
		return api.Finding{Check: "data", Result: api.FindingWrong, What: err.Error(), Do: adviseVerify}
	}
	plan.Checked = proof.UpTo
	return finding
}

// runTargetChecks asks the standby to check whether a promotion would work there, and returns its findings. It sends
// what the standby has to match: this master's version, identity and hardware addresses.
func (s *Switcher) runTargetChecks(ctx context.Context, to string, term uint64) []api.Finding {
	ctx, cancel := context.WithTimeout(ctx, targetChecksTimeout)
	defer cancel()
	request := targetRequest{Term: term, Version: s.cluster.Version}
	var findings []api.Finding
	digest, err := s.host.Source.IdentityDigest()
	if err != nil {
		findings = append(findings, api.Finding{Check: "identity", Result: api.FindingWrong, What: "this master cannot read its own: " + err.Error()})
	}
	request.Identity = digest
	if address := s.host.Address; address != nil {
		if hardware, err := address.HardwareAddr(); err == nil {
			request.Hardware = hardware.String()
			request.Cards = address.AllHardwareAddrs()
		}
	}
	var targetFindings []api.Finding
	if err := s.cluster.Port.PostJSON(ctx, to, PathTarget, request, &targetFindings); err != nil {
		return append(findings, api.Finding{
			Check:  "standby",
			Result: api.FindingWrong,
			What:   to + " did not check itself: " + err.Error(),
			Do:     "check that relevo has the same version on both",
		})
	}
	return append(findings, targetFindings...)
}
