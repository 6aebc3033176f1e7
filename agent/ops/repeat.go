package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// A request for what is the case already succeeds, and changes nothing. The host that was asked finds that out from
// the arbiter's state: its own copy of the state may be behind.

// fulfilled reports whether the cluster is as a request wants it, and returns the answer for that case. It reports
// false if the state cannot be read.
func (h *Handler) fulfilled(ctx context.Context, request api.Order) (api.Done, bool) {
	done := api.Done{Term: h.cluster.Term.Load(), Unchanged: true}
	switch request.Verb {
	case api.VerbPause, api.VerbResume, api.VerbSwitchover, api.VerbStepDown:
		return h.fulfilledInView(ctx, request)
	case api.VerbTokenRevoke:
		done.Text = h.alreadyRevoked(ctx, request.To)
	case api.VerbRotate, api.VerbRotateCancel:
		done.Text = h.alreadyRotated(ctx, request)
	case api.VerbRecover:
		lost := strings.Split(request.To, ",")
		if h.cluster.Quorum.Leader() != "" && !slices.ContainsFunc(lost, func(node string) bool { return !h.isGone(node) }) {
			done.Text = "the cluster has a quorum, and goes on without " + strings.Join(lost, ", ") + " already"
			done.Plan = &api.Plan{Term: done.Term, Possible: true, Checks: []api.Finding{}, Lost: lost}
		}
	}
	return done, done.Text != ""
}

// fulfilledAfterFailure is [Handler.fulfilled] for a request that has failed. The same request may have been given on
// several hosts at once.
func (h *Handler) fulfilledAfterFailure(ctx context.Context, request api.Order) (api.Done, bool) {
	switch {
	case request.Verb == api.VerbFailover: // Only the arbiter knows whether the holder has to be promoted again.
		if member, _ := h.cluster.Member(request.To); member.Status != gossip.Alive {
			return api.Done{}, false
		}
		return h.fulfilledInView(ctx, request)
	case request.Verb == api.VerbRemove:
		return removedAlready(request.To, h.cluster.Term.Load()), !request.Force && h.isGone(request.To)
	}
	return h.fulfilled(ctx, request)
}

// fulfilledInView is [Handler.fulfilled] for the requests about the pause and the master.
func (h *Handler) fulfilledInView(ctx context.Context, request api.Order) (api.Done, bool) {
	if request.To == "" && request.Verb != api.VerbPause && request.Verb != api.VerbResume {
		return api.Done{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.SummaryLimit)
	defer cancel()
	ownView := func(context.Context, string, cluster.Empty) (cluster.SummaryView, error) {
		if !h.cluster.Quorum.IsLeader() { // It may not have applied the log yet.
			return cluster.SummaryView{}, cluster.ErrNoArbiter
		}
		view, err := h.cluster.OwnView()
		return cluster.SummaryView{Arbiter: h.node, View: &view}, err
	}
	summary, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, cluster.PathSummary, cluster.Empty{}, ownView)
	if err != nil || summary.View == nil || summary.Arbiter == "" {
		return api.Done{}, false
	}
	view := summary.View
	done := api.Done{Term: view.Term, Unchanged: true}
	switch request.Verb {
	case api.VerbPause:
		if view.Pause.Phase == quorum.Paused {
			done.Text = "automatic failover is paused already, by " + cmp.Or(view.Pause.By, "somebody") + "; `relevo resume` turns it on again"
		}
	case api.VerbResume:
		if view.Pause.Phase == quorum.Running {
			done.Text = "automatic failover is on already; `relevo status` tells whether it would work now"
		} else if view.Pause.Phase == quorum.Resuming && !request.Force {
			done.Text = "the cluster is resuming already, and waits until " + cmp.Or(view.Holder, "the master") + " has confirmed it"
		}
	default:
		if view.Holder == request.To && !view.Released {
			done.Text = request.To + " is the master already"
			done.Plan = &api.Plan{
				From:     view.Holder,
				To:       view.Holder,
				Term:     view.Term,
				Possible: true,
				Checks:   []api.Finding{},
			}
		}
	}
	return done, done.Text != ""
}

// alreadyRevoked returns the answer if the token with the ID is revoked, or each token if id is empty; otherwise "".
func (h *Handler) alreadyRevoked(ctx context.Context, id string) string {
	list, err := h.trust.Tokens(ctx)
	switch {
	case err != nil:
	case id == "" && !slices.ContainsFunc(list.Tokens, func(t api.Token) bool { return t.State != api.TokenRevoked }):
		return "no token is left to revoke"
	case slices.ContainsFunc(list.Tokens, func(t api.Token) bool { return t.ID == id && t.State == api.TokenRevoked }):
		return "the token " + id + " is revoked already"
	}
	return ""
}

// alreadyRotated returns the answer to a request that would revoke tokens or end a change of the CA, if there is
// nothing to do for it; otherwise "".
func (h *Handler) alreadyRotated(ctx context.Context, request api.Order) string {
	switch {
	case request.To == "tokens" && request.Verb == api.VerbRotate:
		return h.alreadyRevoked(ctx, "")
	case request.To == "ca" && (request.Finish || request.Verb == api.VerbRotateCancel):
		if rotation, err := h.trust.Rotation(ctx); err == nil && rotation.CA.Stage == 0 {
			return "the CA is not being changed"
		}
	}
	return ""
}

// isGone reports whether this host knows that node was removed, and does not hear it.
func (h *Handler) isGone(node string) bool {
	member, known := h.cluster.Member(node)
	return h.cluster.Roster().WasRemoved(node) && (!known || member.Status != gossip.Alive)
}

// removeAgain answers, on the arbiter, the request to remove a host that was removed.
func (h *Handler) removeAgain(request api.Order, state quorum.State) (api.Done, error) {
	accesses, tokens := state.IssuedOn(request.To)
	isUsable := func(id string) bool {
		token, _ := state.Trust.Token(id)
		return token.Usable(h.cluster.Now())
	}
	if request.Force && (len(accesses) > 0 || slices.ContainsFunc(tokens, isUsable)) {
		return api.Done{}, fmt.Errorf("%s was removed already, so --force does not revoke the credentials and tokens that were created on it: "+
			"use `relevo access revoke` and `relevo token revoke`", request.To)
	}
	return removedAlready(request.To, state.Term), nil
}

func removedAlready(node string, term uint64) api.Done {
	return api.Done{Text: node + " was removed already", Term: term, Unchanged: true}
}

// wasRemoved reports whether node was removed and has not joined again.
func wasRemoved(trust quorum.Trust, node string) bool {
	_, enrolled := trust.Member(node)
	return !enrolled && slices.ContainsFunc(trust.Removed, func(removed quorum.Removed) bool { return removed.Node == node })
}
