package trust

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// A cluster of release 9 or before has only servers and guests. To restrict it, the voters store a rank for each host,
// and the CA is changed to one that issues members' certificates. Release 9 can follow neither.

// notUpgraded lists the members that are not known to run this release.
func (r *Registrar) notUpgraded() (nodes []string) {
	for _, enrolled := range r.cluster.Roster().Members {
		m, _ := r.cluster.Member(enrolled.Node)
		if enrolled.Node != r.node && cluster.TagNumber(m.Tags[cluster.TagRelease]) < cluster.Release {
			nodes = append(nodes, enrolled.Node)
		}
	}
	return nodes
}

// restrict answers with its plan, and carries that out unless the order is a dry run.
func (r *Registrar) restrict(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if r.cluster.Identity.Restricted() {
		return api.Done{Text: "the cluster is restricted already: `relevo members` shows its servers", Term: d.Term, Unchanged: true}, nil
	}
	plan, ranks := r.planRestriction(ctx)
	d.Plan = &plan
	switch {
	case o.DryRun:
		return d, nil
	case !plan.Possible:
		return d, errors.New("nothing was changed: " + strings.Join(plan.Wrong(), "; "))
	case o.Digest != "" && o.Digest != plan.Digest:
		return d, errors.New("nothing was changed, since the hosts have changed after the plan was made: ask for it again")
	}
	ranks.By = o.By
	begun, err := r.storeRanks(ctx, ranks)
	d.Text = begun.Text
	return d, err
}

// planRestriction decides which hosts stay servers: this one, and those that do what only a server can.
func (r *Registrar) planRestriction(ctx context.Context) (api.Plan, ranksRequest) {
	var plan api.Plan
	note := func(check, result, what, do string) {
		plan.Add(api.Finding{Check: check, Result: result, What: what, Do: do})
	}
	ranks := ranksRequest{Restrict: true}
	t := r.cluster.Roster().Trust()
	old := r.notUpgraded()
	for _, member := range t.Members {
		node := member.Node
		if m, _ := r.cluster.Member(node); node != r.node && m.Status != gossip.Alive {
			note(node, api.FindingWrong, "it is off, or cannot be reached", "switch it on, or `sudo relevo remove "+node+"`")
			continue
		}
		if slices.Contains(old, node) {
			note(node, api.FindingWrong, "it runs an earlier release", "upgrade relevo there")
			continue
		}
		if member.Guest {
			continue
		}
		now, err := r.askDuties(ctx, node)
		if node == r.node {
			now.Duties = append(now.Duties, "is the host that you have asked")
		}
		switch {
		case err != nil:
			note(node, api.FindingWrong, "it does not answer: "+err.Error(), "try again when `relevo doctor` there finds nothing")
		case len(now.Duties) > 0 && member.Rank != quorum.RankMember:
			ranks.Servers = append(ranks.Servers, node)
			note(node, api.FindingOK, "stays a server: it "+strings.Join(now.Duties, ", and "), "")
		default:
			ranks.Members = append(ranks.Members, node)
			note(node, api.FindingOK, "becomes a member: root there can only read", "")
		}
	}
	if t.CA.Stage != 0 {
		note("CA", api.FindingWrong, "it is being changed", "wait until `relevo rotate status` shows the end of that")
	}
	note("ends", api.FindingWarning, "the CA is changed: all tokens, credentials and logins end, and browsers have to trust the new CA", "")
	note("ends", api.FindingWarning, "no host can go back to an earlier release", "")
	if len(ranks.Members) > 0 {
		note("ends", api.FindingWarning, "commands and scripts that change something no longer work on "+api.SomeOf(ranks.Members),
			"run them on a server, or with --context")
		note("rotate", api.FindingWarning, "those hosts may keep what they have had: k3s's server token, notification tokens, "+
			"applications' passwords, and all keys and Secrets if a backup was made there", "replace these, unless you trust those hosts so far")
	}
	plan.Possible = len(plan.Wrong()) == 0
	plan.Digest = fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendln(nil, ranks.Servers, ranks.Members)))
	return plan, ranks
}
