package ops

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/readiness"
)

// checkStandbys verifies the copy of one standby or of all, or rehearses a promotion there. It takes
// one standby after the other, and waits for the results.
func (h *Handler) checkStandbys(ctx context.Context, o api.Order, _ api.Done) (api.Done, error) {
	d := api.Done{Term: h.cluster.Quorum.State().Term}
	v, err := h.cluster.Agreed(ctx)
	if err != nil {
		return d, err
	}
	targets := []string{o.To}
	if o.To == "" {
		targets = h.cluster.Standbys(v)
	}
	if len(targets) == 0 {
		return d, errors.New("there is no standby: `relevo members` shows which hosts are candidates")
	}
	var texts []string
	for _, node := range targets {
		if node == v.Holder && !v.Released {
			return d, fmt.Errorf("%s %s: %[2]s is the master, and keeps no replica", o.Verb, node)
		}
		r, err := h.checkOn(ctx, node, readiness.CheckRequest{Kind: readiness.CheckKind(o.Verb), Keep: o.Keep, By: o.By})
		if err != nil {
			return d, fmt.Errorf("%s %s: %w", o.Verb, node, err)
		}
		if v := r.Verified; v != nil && o.Verb == api.VerbVerify {
			d.Verified = append(d.Verified, *v)
			texts = append(texts, verifiedText(*v))
		}
		if v := r.Rehearsed; v != nil && o.Verb == api.VerbRehearse {
			d.Rehearsed = append(d.Rehearsed, *v)
			texts = append(texts, rehearsedText(*v))
		}
	}
	d.Text = strings.Join(texts, "\n")
	return d, nil
}

// checkOn starts a check on a node, which may be this one, and waits for its end.
func (h *Handler) checkOn(ctx context.Context, node string, in readiness.CheckRequest) (r readiness.CheckReply, err error) {
	if _, ok := h.cluster.Member(node); !ok {
		return r, fmt.Errorf("%s is no member: `relevo members` lists them", node)
	}
	t := time.NewTicker(250 * time.Millisecond)
	defer t.Stop()
	for {
		if node == h.node {
			r, err = h.readiness.HandleCheck(ctx, node, in)
		} else {
			err = h.cluster.Port.PostJSON(ctx, node, cluster.PathCheck, in, &r)
			r.Results.SetNode(node)
		}
		if err != nil || r.Over {
			return r, err
		}
		in.ID = r.ID
		select {
		case <-ctx.Done():
			return r, fmt.Errorf("%w; the check continues, and `relevo status` will show the result", ctx.Err())
		case <-t.C:
		}
	}
}

const healingText = "the replica was set aside, and a new one is being made; until then this standby is not ready"

func verifiedText(v api.Verification) string {
	switch {
	case v.Error != "" && v.Healing:
		return fmt.Sprintf("%s: %s\n  %s", v.Node, v.Error, healingText)
	case v.Error != "" && len(v.Differences) == 0:
		return fmt.Sprintf("%s: could not be compared: %s", v.Node, v.Error)
	case v.Equal:
		return fmt.Sprintf("%s: equal to the master up to revision %d: %d rows, compared in %.1f s", v.Node, v.Revision, v.Rows, v.Seconds)
	}
	count := fmt.Sprint(len(v.Differences))
	if v.More {
		count = "at least " + count
	}
	t := fmt.Sprintf("%s: differs from the master at %s revisions", v.Node, count)
	for _, d := range v.Differences {
		t += fmt.Sprintf("\n  revision %d, %s: %s", d.Revision, d.Key, d.Where)
	}
	switch {
	case v.Healing:
		t += "\n  " + healingText
	case v.Error != "":
		t += "\n  " + v.Error
	}
	return t
}

func rehearsedText(r api.Rehearsal) string {
	if !r.OK {
		return fmt.Sprintf("%s: the rehearsal failed: %s", r.Node, r.Error)
	}
	t := fmt.Sprintf("%s: a promotion would be ready in %.1f s (rehearsed: %s)", r.Node, r.ReadySeconds, r.Depth)
	for _, s := range r.Steps {
		t += fmt.Sprintf("\n  %-14s %.2f s", s.Name, s.Seconds)
	}
	if r.Why != "" {
		t += "\n  the control plane was not started: " + r.Why
	}
	return t
}
