package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/agent/volumes/claims"
)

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

func (t *Workload) inventory(ctx context.Context) (inventory, error) {
	var volumes struct{ Items []claims.Volume }
	if err := t.API.Get(ctx, volumesPath, &volumes); err != nil {
		return inventory{}, err
	}
	var all struct{ Items []claims.Claim }
	if err := t.API.Get(ctx, "/api/v1/persistentvolumeclaims", &all); err != nil {
		return inventory{}, err
	}
	var accepted storage.ConfigMap
	err := t.API.Get(ctx, systemConfigMaps+"/"+acceptedName, &accepted)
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
	return slices.DeleteFunc(inv.bound(), func(v claims.Volume) bool { return v.Spec.ClaimRef.Namespace != r.Namespace() || claimOf(r, v) != nil })
}

// matches reports whether a record has exactly the claims of its namespace.
func (inv inventory) matches(r *plan.Record) bool {
	return len(inv.unrecorded(r)) == 0 && !slices.ContainsFunc(r.Claims, func(c plan.Claim) bool { return !inv.isBound(original(c)) })
}

// consumers returns the pods and workloads of a namespace.
func (t *Workload) consumers(ctx context.Context, namespace string) (all claims.Consumers, err error) {
	for _, kind := range claims.Kinds {
		var list struct{ Items []json.RawMessage }
		if err := t.API.Get(ctx, kind.Group+"/namespaces/"+namespace+"/"+kind.Name+"s", &list); err != nil {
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
func (t *Workload) users(ctx context.Context, r *plan.Record) (claims.Consumers, error) {
	all, err := t.consumers(ctx, r.Namespace())
	return all.Of(r.ClaimNames()...), err
}

// followClaims keeps the records of protected namespaces equal to their claims, and notes the unprotected claims. It
// sleeps while no PersistentVolume changes.
func (t *Workload) followClaims(ctx context.Context) {
	backoff := wait.Backoff{First: 10 * time.Second, Longest: storage.RetryAfter}
	for wait.On(ctx, t.changed) {
		backoff.Reset()
		for wait.For(ctx, settleTime) && !t.syncClaims(ctx) {
			wait.ForOr(ctx, backoff.Next(), t.changed)
		}
	}
}

// syncClaims reports whether nothing is left to do.
func (t *Workload) syncClaims(ctx context.Context) (done bool) {
	inv, err := t.inventory(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	records, err := t.Records(ctx, t)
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
			t.Enqueue(api.NamespaceApp(namespace))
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
		awaited := len(s.Claims) > 0 && !t.Alive(s.On.Host) && !t.IsOff(&s.Record)
		if awaited || s.Work != nil && !s.Work.OnlyWaits() {
			refusals[s.Name] = t.refusals[s.Name] // Only this goroutine writes them.
			continue
		}
		r := storage.Request{Order: api.Order{Verb: api.VerbVolumeProtect, To: s.Name, App: &api.AppSpec{}}, Admin: true, Automatic: true}
		if p, _ := t.Order(ctx, r); len(p.Obstacles) > 0 { // Other failures are passing.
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

func recordOf(records []*storage.Stored, namespace string) *storage.Stored {
	for _, s := range records {
		if s.Namespace() == namespace {
			return s
		}
	}
	return nil
}

// original returns the PersistentVolume of a claim as it was before its protection.
func original(c plan.Claim) (v claims.Volume) {
	_ = json.Unmarshal(c.Volume, &v) // One that cannot be read matches no volume.
	return v
}

// claimOf returns the claim of a PersistentVolume, or nil.
func claimOf(r *plan.Record, v claims.Volume) *plan.Claim {
	for i, c := range r.Claims {
		if original(c).Metadata.Name == v.Metadata.Name {
			return &r.Claims[i]
		}
	}
	return nil
}

// present returns the PersistentVolume of a claim as it is now. After an interrupted replacement that is the recorded one,
// without a UID.
func (inv inventory) present(c plan.Claim) claims.Volume {
	for _, v := range inv.volumes {
		if v.Metadata.Name == original(c).Metadata.Name {
			return v
		}
	}
	return original(c)
}
