package readiness

import (
	"context"
	"fmt"
	"maps"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// recheckInterval is the pause between two comparisons of a host that waits for another's data.
const recheckInterval = 5 * time.Second

// Outdated records that another host has newer data than this one.
type Outdated struct {
	lease.Precedence
	comparison lease.Comparison
	answers    map[string]lease.DataPosition // the last of each host
	isSilent   bool                          // Node does not answer now
}

func (o *Outdated) String() string {
	if _, hasAnswered := o.answers[o.Node]; !hasAnswered {
		return fmt.Sprintf("its data ends at revision %d, and a write with revision %d was acknowledged", o.comparison.Own.Revision, o.Revision)
	}
	return fmt.Sprintf("its data ends at revision %d, and %s has revision %d", o.comparison.Own.Revision, o.Node, o.Revision)
}

// judge returns the host that has precedence over this one, or nil.
func judge(comparison lease.Comparison, answers map[string]lease.DataPosition, silent []string) *Outdated {
	precedence := comparison.Precedence(answers, silent)
	if precedence.Node == "" {
		return nil
	}
	_, hasAnswered := answers[precedence.Node]
	return &Outdated{Precedence: precedence, comparison: comparison, answers: answers, isSilent: !hasAnswered}
}

// Outdated returns why this host must not serve its data; nil = nothing is known against it. That knowledge expires once
// a term after the newer data's is served.
func (c *Checker) Outdated() *Outdated {
	o := c.outdated.Load()
	if o == nil {
		return nil
	}
	newerTerm := min(o.comparison.Term, o.answers[o.Node].Term)
	if c.cluster.Quorum.State().Served > max(o.comparison.Served, newerTerm) {
		return nil
	}
	return o
}

// recheckOutdated repeats the comparison for as long as this host waits for newer data, until ctx ends. That data may
// turn out to be gone, with a removed host or a new card, or never to have been acknowledged.
func (c *Checker) recheckOutdated(ctx context.Context) error {
	for wait.On(ctx, c.outdatedFound) {
		for wait.For(ctx, recheckInterval) {
			before := c.Outdated()
			if before == nil {
				break
			}
			c.outdated.CompareAndSwap(before, c.judgeAgain(ctx, before))
		}
	}
	return nil
}

// judgeAgain returns the present state of a verdict, or nil if it no longer holds. A member that has fallen silent is
// taken to have what it last said.
func (c *Checker) judgeAgain(ctx context.Context, before *Outdated) *Outdated {
	fresh := map[string]lease.DataPosition{}
	silent := c.collectPositions(ctx, c.cluster.Quorum.State(), fresh)
	answers := maps.Clone(before.answers)
	maps.DeleteFunc(answers, func(node string, _ lease.DataPosition) bool { return !c.cluster.InRaft(node) })
	maps.Copy(answers, fresh)
	now := judge(before.comparison, answers, silent)
	if now == nil || !now.Binding {
		c.log.Warn("this host no longer waits: no other has an acknowledged write that it lacks", "awaited", before.Node)
		return nil
	}
	_, hasAnswered := fresh[now.Node]
	now.isSilent = !hasAnswered
	return now
}

// describeOutdated returns the problem of a host that waits for newer data.
func (c *Checker) describeOutdated(o *Outdated) api.Problem {
	p := api.Problem{
		Severity: api.Critical,
		Code:     api.CodeDataOutdated,
		Values:   api.Values{Node: c.node, Other: o.Node},
		What:     c.node + " does not serve, since " + o.Node + " has newer data",
		Why:      o.String(),
		Do:       fmt.Sprintf("%s takes over if it is ready; if it does not, `sudo relevo failover %[1]s --force`", o.Node),
	}
	if o.isSilent {
		p.Case = api.CaseAbsent
		p.Do = "switch " + o.Node + " on, or start its agent"
	}
	p.Do += ". Only if its data is lost for good: `sudo relevo failover " + c.node + " --force` serves the older data"
	if c.cluster.Quorum.State().Pause.Phase == quorum.Paused {
		p.Do = "`sudo relevo resume`; then " + p.Do
	}
	return p
}
