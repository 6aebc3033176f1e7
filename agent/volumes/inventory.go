package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/volumes/claims"
)

const (
	volumesPath = "/api/v1/persistentvolumes"
	// acceptedName is a ConfigMap whose keys are the namespaces that the operator leaves unprotected.
	acceptedName = "relevo-unprotected"
	// pageSize volumes fit into one call.
	pageSize = 200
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
	if err := t.env.Kube.Get(ctx, volumesPath, &volumes); err != nil {
		return inventory{}, err
	}
	var all struct{ Items []claims.Claim }
	if err := t.env.Kube.Get(ctx, "/api/v1/persistentvolumeclaims", &all); err != nil {
		return inventory{}, err
	}
	var accepted storage.ConfigMap
	err := t.env.Kube.Get(ctx, systemConfigMaps+"/"+acceptedName, &accepted)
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

func (inv inventory) boundIn(namespace string) []claims.Volume {
	return slices.DeleteFunc(inv.bound(), func(v claims.Volume) bool { return v.Spec.ClaimRef.Namespace != namespace })
}

func (inv inventory) claimNames(namespace string) (names []string) {
	for _, v := range inv.boundIn(namespace) {
		names = append(names, v.Spec.ClaimRef.Name)
	}
	return names
}

// unrecorded returns the bound volumes of a namespace that its record lacks.
func (inv inventory) unrecorded(r *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.boundIn(r.Namespace()), func(v claims.Volume) bool { return claimOf(r, v) != nil })
}

// joining returns those of them that are not excluded.
func (inv inventory) joining(r *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.unrecorded(r), func(v claims.Volume) bool { return r.Excludes(v.Spec.ClaimRef.Name) })
}

// orphans returns those of them that have the protected form. Only a restore of the cluster makes such.
func (inv inventory) orphans(r *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.unrecorded(r), func(v claims.Volume) bool { return !v.IsProtected() })
}

// tie tells which pod mounts both a claim that moves and one that stays; "" = none does.
func (inv inventory) tie(consumers claims.Consumers, moving []string, namespace string, stays func(claims.Volume) bool) string {
	for _, v := range inv.boundIn(namespace) {
		claim := v.Spec.ClaimRef.Name
		if pod := consumers.Sharing(claim, moving); pod != "" && stays(v) {
			return pod + " also mounts the claim " + claim + ", which is not protected and stays on its host"
		}
	}
	return ""
}

// matches reports whether a record has exactly the claims of its namespace, but for the excluded ones.
func (inv inventory) matches(r *plan.Record) bool {
	return len(inv.joining(r)) == 0 && !slices.ContainsFunc(r.Claims, func(c plan.Claim) bool { return !inv.isBound(original(c)) || r.Excludes(c.Name) })
}

// consumers returns the pods and workloads of a namespace.
func (t *Workload) consumers(ctx context.Context, namespace string) (all claims.Consumers, err error) {
	for _, kind := range claims.Kinds {
		var list struct{ Items []json.RawMessage }
		if err := t.env.Kube.Get(ctx, kind.Group+"/namespaces/"+namespace+"/"+kind.Name+"s", &list); err != nil {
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
