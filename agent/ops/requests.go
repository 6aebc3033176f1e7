package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
)

// Do routes a request to the host that can carry it out, and returns the result.
func (h *Handler) Do(ctx context.Context, request api.Order) (api.Done, error) {
	request.By += "@" + h.node
	h.log.Warn("order", "verb", string(request.Verb), "to", request.To, "force", request.Force, "by", request.By, "why", request.Why)
	if !h.isOpenToAll(request.Verb) { // The servers would refuse it anyway.
		if err := h.cluster.RequireServer(); err != nil {
			return api.Done{}, err
		}
	}
	done, isRepeat := h.fulfilled(ctx, request)
	if !isRepeat {
		var err error
		if done, err = h.route(ctx, request); err != nil {
			repeated, isRepeat := h.fulfilledAfterFailure(ctx, request)
			if !isRepeat {
				return done, err
			}
			done = repeated
		}
	}
	if request.Verb == api.VerbPause { // also after a repeat: the first request may have been interrupted here
		for _, hook := range h.afterPause {
			if err := hook(ctx); err != nil {
				return done, err
			}
		}
	}
	return done, nil
}

// isOpenToAll reports whether this host takes a verb although it may be no server. A step of an update has the host's own
// volumes copied, which the master checks. A voter recovers in the place of servers that have lost their votes.
func (h *Handler) isOpenToAll(verb api.Verb) bool {
	return verb == api.VerbLeave || (!h.cluster.Identity.Guest() && (verb == api.VerbAppCopy || verb == api.VerbRecover))
}

// route has a request carried out where its action says.
func (h *Handler) route(ctx context.Context, request api.Order) (api.Done, error) {
	switch action := h.actions[request.Verb]; action.On {
	case api.OnThisHost:
		return action.Do(ctx, request, api.Done{})
	case api.OnMaster:
		return h.forwardToMaster(ctx, request)
	}
	return h.forwardToArbiter(ctx, request)
}

// forwardToArbiter has the arbiter carry out a request. Some verbs also need a step on this host, before or afterwards.
func (h *Handler) forwardToArbiter(ctx context.Context, request api.Order) (api.Done, error) {
	if request.Verb == api.VerbRemove && request.Force && request.To != h.node {
		if err := h.membership.Depose(ctx, request.To, request.By); err != nil {
			return api.Done{}, fmt.Errorf("%s is the arbiter, and the others could not elect another one: %w", request.To, err)
		}
	}
	if err := h.cluster.Arbiter.Await(ctx); err != nil {
		return api.Done{}, err
	}
	if request.Verb == api.VerbTokenCreate {
		return h.createToken(ctx, request)
	}
	done, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathRequest, request, h.execute)
	if err != nil {
		return done, err
	}
	switch request.Verb {
	case api.VerbAcknowledge: // each candidate keeps its own losses
		clauses := h.losses.AcknowledgeAll(ctx)
		done.Text += clauses
		done.Unchanged = done.Unchanged && clauses == ""
	case api.VerbFailover:
		if !request.DryRun {
			h.followFailover(manualFailover{request: request, term: done.Term, arbiter: h.cluster.Quorum.Leader()})
		}
	}
	return done, nil
}

// forwardToMaster has the master, which may be this host, carry out a request.
func (h *Handler) forwardToMaster(ctx context.Context, request api.Order) (done api.Done, err error) {
	view, err := h.cluster.AgreedView(ctx)
	switch {
	case err != nil:
		return done, err
	case view.Holder == "" || view.Released:
		return done, errors.New("there is no master that could hand over, or carry this out: `relevo status` shows why")
	case view.Holder == h.node:
		return h.execute(ctx, h.node, request)
	}
	if request.Verb == api.VerbWorkloadsProtect { // It takes seconds for each service.
		ctx = peer.Patiently(ctx)
	}
	err = h.cluster.Port.PostJSON(peer.FromServer(ctx), view.Holder, PathRequest, request, &done)
	var answer *peer.StatusError
	if err == nil || errors.As(err, &answer) {
		return done, err
	}
	if noArbiter := h.cluster.Arbiter.Await(ctx); noArbiter != nil { // then no standby takes over either
		return done, fmt.Errorf("the master, %s, does not answer, and %w", view.Holder, noArbiter)
	}
	return done, fmt.Errorf("the master, %s, does not answer: `relevo status` shows whether a standby takes over (%w)",
		view.Holder, cmp.Or(errors.Unwrap(err), err))
}

// handleRequest carries out a request that another member has forwarded, and records it in the audit unless it is a dry run.
func (h *Handler) handleRequest(ctx context.Context, from string, request api.Order) (api.Done, error) {
	dryRun, err := request.IsDryRun()
	var done api.Done
	if err == nil {
		done, err = h.execute(ctx, from, request)
	}
	if !dryRun {
		h.audit.RecordForwarded(from, request.By, request.Action(), request.To, request.Why, err)
	}
	return done, err
}

// execute carries out a request on the master or on the arbiter. from is the member that sends it.
func (h *Handler) execute(ctx context.Context, from string, request api.Order) (api.Done, error) {
	if err := checkSender(from, request.By); err != nil {
		return api.Done{}, err
	}
	state := h.cluster.Quorum.State()
	if request.Verb == api.VerbRemove && wasRemoved(state.Trust, request.To) {
		return h.removeAgain(request, state)
	}
	done := api.Done{Term: state.Term}
	if err := h.validateTarget(request, state); err != nil {
		if request.DryRun {
			done.Plan = unknownHostPlan(h.node, request, state.Term, err)
			return done, nil
		}
		return done, err
	}
	// Actions on this host are for its own users: no other member may request them.
	if action, ok := h.actions[request.Verb]; ok && action.On != api.OnThisHost {
		return action.Do(ctx, request, done)
	}
	return done, fmt.Errorf("the relevo on %s does not know the order %q: upgrade it", h.node, request.Verb)
}

// sender returns who asks, for the history and the audit: "ann@n1", or "laptop from 10.0.0.9@n1" for
// a credential.
func (h *Handler) sender(ctx context.Context) string {
	who, ok := api.WhoOf(ctx)
	switch {
	case !ok:
		return "@" + h.node
	case who.Remote:
		return who.Name + " from " + who.From + "@" + h.node
	}
	return who.Name + "@" + h.node
}

// checkSender returns an error unless by, a sender such as "ann@n1", is on the member from, which has forwarded the request.
func checkSender(from, by string) error {
	if !strings.HasSuffix(by, "@"+from) {
		return fmt.Errorf("%s sent an order in the name of %q", from, by)
	}
	return nil
}
