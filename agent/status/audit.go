package status

import (
	"context"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Audit returns the audit records of all members, newest first.
func (r *Reporter) Audit(ctx context.Context) (api.Audit, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var out api.Audit
	var mu sync.Mutex
	add := func(node string, reply auditReply, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			out.Failed = append(out.Failed, node+": "+err.Error())
			return
		}
		out.Records = append(out.Records, recordsOf(node, reply)...)
	}
	own, err := r.handleAudit(ctx, r.node, cluster.Empty{})
	add(r.node, own, err)
	var wg sync.WaitGroup
	for _, m := range r.cluster.KnownMembers() {
		if m.Node == r.node || m.Status == gossip.Left {
			continue
		}
		if m.Status != gossip.Alive {
			add(m.Node, auditReply{}, cluster.ErrLost)
			continue
		}
		wg.Go(func() {
			var reply auditReply
			err := r.cluster.Port.PostJSON(ctx, m.Node, PathAudit, cluster.Empty{}, &reply)
			add(m.Node, reply, err)
		})
	}
	wg.Wait()
	out.Records = withoutRepeats(out.Records)
	sort.SliceStable(out.Records, func(i, j int) bool { return out.Records[i].At.After(out.Records[j].At) })
	slices.Sort(out.Failed)
	return out, nil
}

type auditReply struct {
	Records []audit.Record `json:"records"` // newest first
}

// maxAudit limits how many records a member sends, and how many are accepted from it.
const maxAudit = 500

// handleAudit returns this member's own records.
func (r *Reporter) handleAudit(context.Context, string, cluster.Empty) (auditReply, error) {
	all, err := r.parts.Audit.Read()
	slices.Reverse(all)
	return auditReply{all[:min(len(all), maxAudit)]}, err
}

// recordsOf returns the records that node has sent, with limited texts, and all in its name.
func recordsOf(node string, reply auditReply) (out []api.AuditRecord) {
	sanitize.All(&reply, maxAudit)
	for _, x := range reply.Records {
		out = append(out, api.AuditRecord{
			At:      x.At,
			Node:    node,
			Term:    x.Term,
			By:      x.By,
			From:    x.From,
			Action:  x.Action,
			Target:  x.Target,
			Outcome: x.Outcome,
			Why:     x.Why,
		})
	}
	return out
}

// event identifies what two members recorded: the one that was asked, and the one that carried it
// out.
type event struct{ node, by, action, target, outcome string }

// withoutRepeats drops the second record of an event, if the clocks of the two members show times
// less than a minute apart. It keeps that of the member that was asked.
func withoutRepeats(all []api.AuditRecord) []api.AuditRecord {
	at := map[event][]time.Time{}
	for _, r := range all {
		e := event{r.Node, r.By, r.Action, r.Target, r.Outcome}
		at[e] = append(at[e], r.At)
	}
	return slices.DeleteFunc(all, func(r api.AuditRecord) bool {
		node, ok := strings.CutPrefix(r.From, audit.FromMember)
		original := event{node, r.By, r.Action, r.Target, r.Outcome}
		isNear := func(t time.Time) bool { return readiness.TimeBetween(t, r.At) < time.Minute }
		return ok && node != r.Node && slices.ContainsFunc(at[original], isNear)
	})
}
