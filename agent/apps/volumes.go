package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/claims"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// A protected namespace is an application whose objects belong to somebody else. Its record, copies, moves and returns
// are the same. This file finds the local claims, protect.go plans for them, and bind.go has the steps that differ.

const (
	volumesPath = "/api/v1/persistentvolumes"
	// acceptedName is a ConfigMap whose keys are the namespaces that the operator leaves unprotected.
	acceptedName = "relevo-unprotected"
	// maxVolumes fit into one call.
	maxVolumes = 200
	// settleTime lets a new volume get its claim, and a chart all its volumes.
	settleTime = 3 * time.Second
)

// inventory has the local volumes that belong to no application, and all claims.
type inventory struct {
	volumes  []claims.Volume
	claims   []claims.Claim
	accepted map[string]string
}

func (t *term) inventory(ctx context.Context) (inventory, error) {
	var volumes struct{ Items []claims.Volume }
	if err := t.api.Get(ctx, volumesPath, &volumes); err != nil {
		return inventory{}, err
	}
	var all struct{ Items []claims.Claim }
	if err := t.api.Get(ctx, "/api/v1/persistentvolumeclaims", &all); err != nil {
		return inventory{}, err
	}
	var accepted configMap
	err := t.api.Get(ctx, systemConfigMaps+"/"+acceptedName, &accepted)
	foreign := slices.DeleteFunc(volumes.Items, func(v claims.Volume) bool { return !v.Foreign() })
	return inventory{foreign, all.Items, accepted.Data}, err
}

func (inv inventory) isBound(v claims.Volume) bool {
	_, bound := v.ClaimAmong(inv.claims)
	return bound
}

// bound returns the volumes that have a claim, by namespace and claim.
func (inv inventory) bound() []claims.Volume {
	bound := slices.DeleteFunc(slices.Clone(inv.volumes), func(v claims.Volume) bool { return !inv.isBound(v) })
	slices.SortFunc(bound, func(a, b claims.Volume) int { return cmp.Compare(claimRef(a), claimRef(b)) })
	return bound
}

func claimRef(v claims.Volume) string { return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name }

// unrecorded returns the bound volumes of a namespace that its record lacks.
func (inv inventory) unrecorded(r *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.bound(), func(v claims.Volume) bool { return v.Spec.ClaimRef.Namespace != r.Namespace() || r.ClaimOf(v) != nil })
}

// matches reports whether a record has exactly the claims of its namespace.
func (inv inventory) matches(r *plan.Record) bool {
	return len(inv.unrecorded(r)) == 0 && !slices.ContainsFunc(r.Claims, func(c plan.Claim) bool { return !inv.isBound(c.Volume) })
}

// consumers returns the pods and workloads of a namespace.
func (t *term) consumers(ctx context.Context, namespace string) (all claims.Consumers, err error) {
	for _, kind := range claims.Kinds {
		var list struct{ Items []json.RawMessage }
		if err := t.api.Get(ctx, kind.Group+"/namespaces/"+namespace+"/"+kind.Name+"s", &list); err != nil {
			return nil, err
		}
		for _, item := range list.Items {
			c, err := claims.NewConsumer(kind.Name, item)
			if err != nil {
				return nil, err
			}
			all = append(all, c)
		}
	}
	return all, nil
}

// users returns the consumers of a record's claims.
func (t *term) users(ctx context.Context, r *plan.Record) (claims.Consumers, error) {
	all, err := t.consumers(ctx, r.Namespace())
	return all.Of(r.ClaimNames()...), err
}

// followClaims keeps the records of protected namespaces equal to their claims, and notes the unprotected claims. It
// sleeps while no PersistentVolume changes.
func (t *term) followClaims() {
	backoff := wait.Backoff{First: 10 * time.Second, Longest: retryAfter}
	for wait.On(t.ctx, t.volumesChanged) {
		backoff.Reset()
		for wait.For(t.ctx, settleTime) && !t.syncClaims(t.ctx) {
			wait.ForOr(t.ctx, backoff.Next(), t.volumesChanged)
		}
	}
}

// syncClaims reports whether nothing is left to do.
func (t *term) syncClaims(ctx context.Context) (done bool) {
	inv, err := t.inventory(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	records, err := t.namespaceRecords(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	var unprotected []string
	for _, v := range inv.bound() {
		namespace := v.Spec.ClaimRef.Namespace
		if recordOf(records, namespace) != nil {
			continue
		}
		if v.Metadata.Labels[claims.Label] == namespace { // Its record was deleted, and the disks have it.
			t.enqueue(api.NamespaceApp(namespace))
		}
		if inv.accepted[namespace] == "" {
			unprotected = append(unprotected, claimRef(v))
		}
	}
	done = true
	refusals := map[string]string{}
	for _, s := range records {
		if !s.Unsettled() && inv.matches(&s.Record) {
			continue
		}
		done = false
		awaited := len(s.Claims) > 0 && !t.alive(s.On.Board) && !t.boards(s.Record).Off[s.On.Board]
		if awaited || s.Work != nil && !s.Work.OnlyWaits() {
			refusals[s.Name] = t.refusals[s.Name] // Only this goroutine writes them.
			continue
		}
		r := request{Order: api.Order{Verb: api.VerbVolumeProtect, To: s.Name, App: &api.AppSpec{}}, Admin: true, automatic: true}
		if p, _ := t.order(ctx, r); len(p.Obstacles) > 0 { // Other failures are passing.
			refusals[s.Name] = p.Obstacles[0]
		} else if s.Unsettled() && s.Failed != nil {
			refusals[s.Name] = s.Failed.Why
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unprotected, t.refusals = unprotected, refusals
	return done
}

func recordOf(records []*stored, namespace string) *stored {
	for _, s := range records {
		if s.Namespace() == namespace {
			return s
		}
	}
	return nil
}
