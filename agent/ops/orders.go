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

// Do brings an order to the host that can carry it out, and returns the result.
func (h *Handler) Do(ctx context.Context, o api.Order) (api.Done, error) {
	o.By += "@" + h.node
	h.log.Warn("order", "verb", string(o.Verb), "to", o.To, "force", o.Force, "by", o.By, "why", o.Why)
	switch a := h.actions[o.Verb]; a.On {
	case api.OnThisHost:
		return a.Do(ctx, o, api.Done{})
	case api.OnMaster:
		return h.askMaster(ctx, o)
	}
	if o.Verb == api.VerbRemove && o.Force && o.To != h.node {
		if err := h.membership.Depose(ctx, o.To, o.By); err != nil {
			return api.Done{}, fmt.Errorf("%s is the arbiter, and the others could not elect another one: %w", o.To, err)
		}
	}
	if err := h.cluster.Arbiter.Await(ctx); err != nil {
		return api.Done{}, err
	}
	if o.Verb == api.VerbTokenCreate {
		return h.createToken(ctx, o)
	}
	d, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathOrder, o, h.order)
	if err == nil && o.Verb == api.VerbAcknowledge { // from here, since the arbiter may run an older release
		d.Text += h.losses.AcknowledgeAll(ctx)
	}
	if err == nil && o.Verb == api.VerbPause {
		for _, hook := range h.afterPause {
			if err := hook(ctx); err != nil {
				return d, err
			}
		}
	}
	if err == nil && o.Verb == api.VerbFailover && !o.DryRun {
		h.followFailover(orderedFailover{o, d.Term, h.cluster.Quorum.Leader()})
	}
	return d, err
}

// askMaster brings an order to the master.
func (h *Handler) askMaster(ctx context.Context, o api.Order) (d api.Done, err error) {
	v, err := h.cluster.Agreed(ctx)
	switch {
	case err != nil:
		return d, err
	case v.Holder == "" || v.Released:
		return d, errors.New("there is no master that could hand over, or carry this out: `relevo status` shows why")
	case v.Holder == h.node:
		return h.order(ctx, h.node, o)
	}
	if o.Verb == api.VerbWorkloadsProtect { // It takes seconds for each service.
		ctx = peer.Patiently(ctx)
	}
	err = h.cluster.Port.PostJSON(ctx, v.Holder, PathOrder, o, &d)
	var answer *peer.StatusError
	if err == nil || errors.As(err, &answer) {
		return d, err
	}
	if lost := h.cluster.Arbiter.Await(ctx); lost != nil { // then no standby takes over either
		return d, fmt.Errorf("the master, %s, does not answer, and %w", v.Holder, lost)
	}
	return d, fmt.Errorf("the master, %s, does not answer: `relevo status` shows whether a standby takes over (%w)", v.Holder, cmp.Or(errors.Unwrap(err), err))
}

// handleOrder carries out an order from another member, and records it.
func (h *Handler) handleOrder(ctx context.Context, from string, o api.Order) (api.Done, error) {
	dryRun, err := o.IsDryRun()
	var d api.Done
	if err == nil {
		d, err = h.order(ctx, from, o)
	}
	if !dryRun {
		h.audit.RecordForwarded(from, o.By, o.Action(), o.To, o.Why, err)
	}
	return d, err
}

// order carries out an order on the master or on the arbiter. from is the member that sends it.
func (h *Handler) order(ctx context.Context, from string, o api.Order) (api.Done, error) {
	if err := checkSender(from, o.By); err != nil {
		return api.Done{}, err
	}
	s := h.cluster.Quorum.State()
	d := api.Done{Term: s.Term}
	if err := h.checkName(o, s); err != nil {
		if o.DryRun {
			d.Plan = unknownPlan(h.node, o, s.Term, err)
			return d, nil
		}
		return d, err
	}
	if a, ok := h.actions[o.Verb]; ok && a.On != api.OnThisHost { // no member orders what only this host's people may
		return a.Do(ctx, o, d)
	}
	return d, fmt.Errorf("the relevo on %s does not know the order %q: upgrade it", h.node, o.Verb)
}

// sender returns who asks, for the history and the audit: "ann@n1", or "laptop from 10.0.0.9@n1" for
// an access.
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

// checkSender returns an error if the member from names a sender of another member.
func checkSender(from, by string) error {
	if !strings.HasSuffix(by, "@"+from) {
		return fmt.Errorf("%s sent an order in the name of %q", from, by)
	}
	return nil
}
