package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// A host that may have the newest data leaves or is removed only when another host serves it, or is about to.

const (
	// successorLimit ends the wait for the next master before the client's request times out.
	successorLimit = 3 * time.Minute
	successorPoll  = 250 * time.Millisecond
)

// askMaster asks the holder of the term whether it runs the control plane on its datastore, and whether its API
// works as far as it can tell. Gossip would show a dead master as alive for some seconds.
func (m *Manager) askMaster(ctx context.Context, s quorum.State) (serves, works bool) {
	if s.Holder == "" || s.Released {
		return false, false
	}
	if s.Holder == m.node {
		serves = m.cluster.Phase() == lease.Master && m.mastership.Gone() == nil
		return serves, serves
	}
	var summary struct {
		Phase    string       `json:"phase"`
		APIFault api.APIFault `json:"api_fault"`
		Gone     *struct{}    `json:"gone"`
	}
	if err := m.cluster.Ask(ctx, s.Holder, cluster.PathSummary, cluster.Empty{}, &summary); err != nil {
		return false, false
	}
	serves = summary.Phase == lease.Master.String() && summary.Gone == nil
	fault := summary.APIFault.Code
	return serves, serves && (fault == "" || fault == api.APIUnchecked)
}

// mayHaveData reports whether a member may have the datastore or a replica.
func (m *Manager) mayHaveData(s quorum.State, node string) bool {
	if member, ok := m.cluster.Member(node); ok && member.Tags[cluster.TagVersion] != "" {
		return member.Tags[cluster.TagCandidate] != ""
	}
	return node == s.Holder || slices.Contains(s.InSync, node)
}

// checkDataSafe returns an error if the next master may need the data on node, which is not a serving master.
func (m *Manager) checkDataSafe(ctx context.Context, node string) error {
	s := m.cluster.Quorum.State()
	if s.Served == 0 || !m.mayHaveData(s, node) {
		return nil
	}
	// A live standby is also needed to relieve a master whose API fails.
	if serves, works := m.askMaster(ctx, s); s.Holder != node && (works || serves && node != m.node) {
		return nil
	}
	f, err := m.mastership.Forecast(ctx)
	if err != nil {
		return fmt.Errorf("check that the cluster can do without the data on %s: %w", node, err)
	}
	if f.To != "" && f.To != node {
		return nil
	}
	advice := "`relevo status` shows how to get a master"
	if standby := f.LastResort(); standby != "" && f.Over && s.Pause.Phase == quorum.Running {
		advice = "bring " + s.Holder + " back; if it is gone for good, " + mastership.ForceAdvice(standby)
	}
	return fmt.Errorf("no master serves, and %s may have the newest data that is left: %s", node, advice)
}

// handOver returns nil when Kubernetes no longer depends on this host. A master switches over without loss, and
// waits for its successor. A dry run only checks.
func (m *Manager) handOver(ctx context.Context, o api.Order) error {
	if m.host == nil {
		return nil
	}
	switch phase := m.cluster.Phase(); phase {
	case lease.Standby:
		return m.checkDataSafe(ctx, m.node)
	case lease.Master:
	default:
		return fmt.Errorf("%s is %s, so the master is changing: try again when `relevo status` shows one that serves", m.node, phase)
	}
	term := m.cluster.Quorum.State().Term
	switchover := api.Order{Verb: api.VerbSwitchover, By: o.By, Why: m.node + " leaves the cluster", DryRun: o.DryRun}
	d, err := m.switcher.Switchover(ctx, switchover, api.Done{Term: term})
	if d.Plan != nil && !d.Plan.Possible {
		return fmt.Errorf("%s is the master, and Kubernetes would stop without it (%s): `relevo status` shows how to get a standby ready", m.node, strings.Join(d.Plan.Wrong(), "; "))
	}
	if err != nil || o.DryRun {
		return err
	}
	return m.awaitSuccessor(ctx, term)
}

// awaitSuccessor waits until another host serves in a later term. Until then this host is the fallback.
func (m *Manager) awaitSuccessor(ctx context.Context, term uint64) error {
	ctx, cancel := context.WithTimeout(ctx, successorLimit)
	defer cancel()
	for wait.For(ctx, successorPoll) {
		s := m.cluster.Quorum.State()
		if s.Term == term {
			continue
		}
		if s.Holder == m.node {
			return fmt.Errorf("no standby took over, so %s stays a member and the master: `relevo history` shows why", m.node)
		}
		if _, works := m.askMaster(ctx, s); works {
			return nil
		}
	}
	return fmt.Errorf("%s stays a member, since its successor does not serve yet: try again when `relevo status` shows a master whose API works", m.node)
}

// warnWithout returns a sentence to append to the result if the cluster lacks a master or a standby without node.
func (m *Manager) warnWithout(ctx context.Context, node string) string {
	s := m.cluster.Quorum.State()
	if s.Served == 0 || !m.mayHaveData(s, node) {
		return ""
	}
	if serves, _ := m.askMaster(ctx, s); !serves || s.Holder == node {
		return ". No master serves in the cluster now: keep the disk of " + node + " until one does"
	}
	standbys := m.cluster.Standbys(cluster.View{Holder: s.Holder})
	if !slices.ContainsFunc(standbys, func(other string) bool { return other != node }) {
		return ". The master " + s.Holder + " has no standby now"
	}
	return ""
}
