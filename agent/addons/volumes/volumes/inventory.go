package volumes

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

const (
	volumesPath = "/api/v1/persistentvolumes"
	claimsPath  = "/api/v1/persistentvolumeclaims"
	// acceptedName is a ConfigMap whose keys are what the operator leaves unprotected: namespaces, and the
	// volumes of services; see acceptedKey.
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
	accepted map[string]string // see acceptedName
}

// readInventory reads the local PersistentVolumes that belong to no application, all claims, and the namespaces that
// are left unprotected on purpose.
func (w *Workload) readInventory(ctx context.Context) (inventory, error) {
	volumes, err := kube.List(ctx, w.env.Kube, w.env.Memo, volumesPath, kube.Unmarshal[claims.Volume])
	if err != nil {
		return inventory{}, err
	}
	inv := inventory{volumes: slices.DeleteFunc(volumes, func(v claims.Volume) bool { return !v.Foreign() })}
	if inv.claims, err = w.readClaims(ctx, claimsPath); err != nil {
		return inventory{}, err
	}
	var accepted storage.ConfigMap
	err = w.env.Kube.Get(ctx, systemConfigMaps+"/"+acceptedName, &accepted)
	inv.accepted = accepted.Data
	return inv, err
}

// readOwnInventory returns an inventory that may lack all but the claims of a record, and their volumes.
func (w *Workload) readOwnInventory(ctx context.Context, record *plan.Record) (inv inventory, err error) {
	const fewClaims = 3 // For more, one list takes fewer requests.
	if len(record.Claims) > fewClaims {
		return w.readInventory(ctx)
	}
	for _, claim := range record.Claims {
		var volume claims.Volume
		if name := originalVolume(claim).Metadata.Name; name != "" {
			if err := w.env.Kube.Get(ctx, volumesPath+"/"+name, &volume); err != nil {
				return inventory{}, err
			}
		}
		if volume.Foreign() {
			inv.volumes = append(inv.volumes, volume)
		}
	}
	inv.claims, err = w.readClaims(ctx, claimsPath+"?fieldSelector=metadata.namespace="+record.Namespace())
	return inv, err
}

func (w *Workload) readClaims(ctx context.Context, path string) ([]claims.Claim, error) {
	return kube.List(ctx, w.env.Kube, w.env.Memo, path, kube.Unmarshal[claims.Claim])
}

// isBound reports whether the claim of a volume exists, and refers to it.
func (inv inventory) isBound(volume claims.Volume) bool {
	_, bound := volume.ClaimAmong(inv.claims)
	return bound
}

// bound returns the volumes that have a claim, sorted by namespace and claim.
func (inv inventory) bound() []claims.Volume {
	bound := slices.DeleteFunc(slices.Clone(inv.volumes), func(v claims.Volume) bool { return !inv.isBound(v) })
	slices.SortStableFunc(bound, func(a, b claims.Volume) int { return cmp.Compare(claimRef(a), claimRef(b)) })
	return bound
}

// claimRef returns NAMESPACE/NAME of a bound volume's claim.
func claimRef(v claims.Volume) string { return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name }

// boundIn returns the volumes that have a claim in a namespace.
func (inv inventory) boundIn(namespace string) []claims.Volume {
	local := inventory{claims: inv.claims}
	for _, volume := range inv.volumes {
		if ref := volume.Spec.ClaimRef; ref != nil && ref.Namespace == namespace {
			local.volumes = append(local.volumes, volume)
		}
	}
	return local.bound()
}

// claimNames returns the names of a namespace's claims that are bound to local volumes.
func (inv inventory) claimNames(namespace string) (names []string) {
	for _, volume := range inv.boundIn(namespace) {
		names = append(names, volume.Spec.ClaimRef.Name)
	}
	return names
}

// unrecorded returns the bound volumes of a namespace that its record lacks.
func (inv inventory) unrecorded(record *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.boundIn(record.Namespace()), func(v claims.Volume) bool {
		return claimOf(record, v) != nil
	})
}

// orphans returns the bound volumes that point into the data directory although the record lacks them. Only a restore
// of the cluster leaves such volumes.
func (inv inventory) orphans(record *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.unrecorded(record), func(v claims.Volume) bool { return v.Record() != record.Name })
}

// whyPinned explains why the claims named in moving cannot leave their host: a pod mounts one of them together with a
// volume for which stays is true. It returns "" if there is no such pod.
func (inv inventory) whyPinned(consumers claims.Consumers, moving []string, namespace string, stays func(claims.Volume) bool) string {
	for _, volume := range inv.boundIn(namespace) {
		claim := volume.Spec.ClaimRef.Name
		if pod := consumers.Sharing(claim, moving); pod != "" && stays(volume) {
			if volume.IsProtected() {
				return pod + " also mounts the claim " + claim + ", which stays on its host with " + api.AppSubject(volume.Record())
			}
			return pod + " also mounts the claim " + claim + ", which is not protected and stays on its host"
		}
	}
	return ""
}

// consumers returns the pods and workloads of a namespace.
func (w *Workload) consumers(ctx context.Context, namespace string) (claims.Consumers, error) {
	return w.listConsumers(ctx, namespace, claims.Kinds...)
}

// listConsumers returns the consumers of some kinds, with one request for each.
func (w *Workload) listConsumers(ctx context.Context, namespace string, kinds ...claims.Kind) (all claims.Consumers, err error) {
	for _, kind := range kinds {
		decode := func(text json.RawMessage) (claims.Consumer, error) { return claims.NewConsumer(kind.Name, text) }
		some, err := kube.List(ctx, w.env.Kube, w.env.Memo, kind.Group+"/namespaces/"+namespace+"/"+kind.Name+"s", decode)
		if err != nil {
			return nil, err
		}
		if len(all) == 0 {
			all = some
		} else {
			all = append(all, some...)
		}
	}
	return all, nil
}

// consumersOf returns the pods and workloads that mount a claim of the record.
func (w *Workload) consumersOf(ctx context.Context, record *plan.Record) (claims.Consumers, error) {
	all, err := w.consumers(ctx, record.Namespace())
	return all.Mounting(record.ClaimNames()...), err
}

// originalVolume returns the PersistentVolume of a claim as it was before its protection.
func originalVolume(claim plan.Claim) (volume claims.Volume) {
	_ = json.Unmarshal(claim.Volume, &volume) // One that cannot be read matches no volume.
	return volume
}

// encodeVolume is the opposite of originalVolume.
func encodeVolume(volume claims.Volume) json.RawMessage {
	text, _ := json.Marshal(volume.Template()) // What came from JSON cannot fail to encode.
	return text
}

// claimOf returns the record's entry for a PersistentVolume, or nil.
func claimOf(record *plan.Record, volume claims.Volume) *plan.Claim {
	for i, claim := range record.Claims {
		// The search spares the decoding, for each volume and each of its neighbours.
		if bytes.Contains(claim.Volume, []byte(volume.Metadata.Name)) && originalVolume(claim).Metadata.Name == volume.Metadata.Name {
			return &record.Claims[i]
		}
	}
	return nil
}

// currentVolume returns a claim's PersistentVolume as it is now. If the volume is missing, as after an interrupted
// replacement, it returns the original saved in the record, which has no UID.
func (inv inventory) currentVolume(claim plan.Claim) claims.Volume {
	original := originalVolume(claim)
	for _, volume := range inv.volumes {
		if volume.Metadata.Name == original.Metadata.Name {
			return volume
		}
	}
	return original
}
