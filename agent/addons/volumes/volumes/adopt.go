package volumes

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// adopt carries out [api.VerbVolumeAdopt] on the master.
func (s *Service) adopt(ctx context.Context, order api.Order, reply api.Done) (api.Done, error) {
	w, err := storage.ActiveWorkload[*Workload](s.storage)
	if err != nil {
		return reply, err
	}
	done, err := w.Adopt(ctx, order.To, cmp.Or(order.App, &api.AppSpec{}).On)
	done.Term = reply.Term
	return done, err
}

// Adopt creates a PersistentVolume for the claim NAMESPACE/NAME at HOST:DIRECTORY. The owner cannot have its manifest,
// since a protection changes fields that are immutable. It refuses what a protection would, and can be repeated.
func (w *Workload) Adopt(ctx context.Context, ref, where string) (api.Done, error) {
	namespace, claim, _ := strings.Cut(ref, "/")
	host, dir, _ := strings.Cut(where, ":")
	host = strings.ToLower(host)
	dir = path.Clean(dir)
	switch {
	case len(validation.IsDNS1123Label(namespace)) > 0 || len(validation.IsDNS1123Subdomain(claim)) > 0:
		return api.Done{}, fmt.Errorf("%.70q is not a claim: write it as NAMESPACE/NAME", ref)
	case host == "" || !path.IsAbs(dir):
		return api.Done{}, fmt.Errorf("%.100q is not a host with a directory: write it as pi2:/srv/data", where)
	}
	member, _ := w.env.Hosts.Member(host)
	nodes, err := w.env.Kube.NodeList(ctx)
	if err != nil {
		return api.Done{}, err
	}
	node, found := storage.NodeNamed(nodes, host)
	if i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == member.Addr }); i >= 0 && member.Addr != "" {
		node = nodes[i]
		found = true
	}
	if !found || !storage.Usable(w.env.Hosts, host) {
		return api.Done{}, fmt.Errorf("%.70q is not a Node whose relevo answers: `relevo members` lists the hosts", host)
	}
	volume := claims.Adopted(namespace, claim, dir, node)
	done := "the PersistentVolume " + volume.Metadata.Name + " has " + dir + " on " + host + " for the claim " + ref +
		": name it as the claim's volumeName, with an empty storageClassName"
	exists, err := w.checkAdoption(ctx, volume, host, node)
	if err == nil && !exists {
		err = w.env.Kube.Create(ctx, volumesPath, volume, nil)
	}
	if err != nil {
		return api.Done{}, fmt.Errorf("adopt %s on %s for the claim %s: %w", dir, host, ref, err)
	}
	return api.Done{Text: done, Unchanged: exists}, nil
}

// checkAdoption fails unless a new volume could be protected later. It reports whether an earlier order has created it.
func (w *Workload) checkAdoption(ctx context.Context, volume claims.Volume, host string, node kube.Node) (exists bool, err error) {
	inv, err := w.readInventory(ctx)
	if err != nil {
		return false, err
	}
	records, err := w.env.Records.List(ctx, w.RecordQuery())
	if err != nil {
		return false, err
	}
	ref := volume.Spec.ClaimRef
	if i := slices.IndexFunc(inv.volumes, func(v claims.Volume) bool { return v.Metadata.Name == volume.Metadata.Name }); i >= 0 {
		old := inv.volumes[i]
		released := old.Spec.ClaimRef == nil || (old.Spec.ClaimRef.UID != "" && !inv.isBound(old))
		if released || claimRef(old) != claimRef(volume) || !storage.EqualJSON(old.Spec.Placement, volume.Spec.Placement) {
			return false, fmt.Errorf("the PersistentVolume %s exists, at %s: choose another name for the claim", old.Metadata.Name, old.Path())
		}
		return true, nil
	}
	for _, claim := range inv.claims {
		if claim.Metadata.Namespace == ref.Namespace && claim.Metadata.Name == ref.Name && claim.Spec.VolumeName != volume.Metadata.Name {
			return false, fmt.Errorf("that claim exists, and its volumeName is not %s: choose another name", volume.Metadata.Name)
		}
	}
	if other := inv.volumeInside(volume, node, records); other != "" {
		return false, fmt.Errorf("it has the directory of the PersistentVolume %s: choose one of its own", other)
	}
	args := steps.Args{Name: api.NamespaceApp(ref.Namespace), Claims: []steps.Claim{{Name: ref.Name, Path: volume.Path(), Joining: true}}}
	found, err := w.locate(ctx, host, args)
	if err == nil {
		err = w.checkUnshared(ctx, host, found[0], inv.volumesOn(node))
	}
	if err == nil && found[0].WhyUnprotectable != "" {
		err = fmt.Errorf("it could not be protected, so copy its files to a claim that a StorageClass provides: %s", found[0].WhyUnprotectable)
	}
	return false, err
}

// checkUnshared fails if a directory shares files with one of the volumes of its host. Only the host can tell, since a link
// or a mount may lead to them.
func (w *Workload) checkUnshared(ctx context.Context, host string, dir steps.Location, volumes []claims.Volume) error {
	for some := range slices.Chunk(volumes, maxClaims) {
		args := steps.Args{Name: api.NamespaceApp("default"), SizesOnly: true} // The name does not matter.
		for _, volume := range some {
			args.Claims = append(args.Claims, steps.Claim{Name: volume.Metadata.Name, Path: volume.Path()})
		}
		found, err := w.locate(ctx, host, args)
		if err != nil {
			return err
		}
		for i, other := range some {
			// A parent that was made by hand is how a backup job reaches all volumes.
			holdsData := other.IsAdopted() || other.IsProtected() || other.Provisioned()
			switch {
			case dir.Contains(found[i]):
				return fmt.Errorf("it has the directory of the PersistentVolume %s: choose one of its own", other.Metadata.Name)
			case holdsData && found[i].Contains(dir):
				return fmt.Errorf("it lies in the directory of the PersistentVolume %s: choose one of its own", other.Metadata.Name)
			}
		}
	}
	return nil
}

// volumesOn returns the PersistentVolumes that may have a directory on a Node.
func (inv inventory) volumesOn(node kube.Node) []claims.Volume {
	return slices.DeleteFunc(slices.Clone(inv.volumes), func(v claims.Volume) bool {
		return !path.IsAbs(v.Path()) || (v.Spec.NodeAffinity != nil && len(v.Nodes([]kube.Node{node}, nil)) == 0)
	})
}

// volumeInside names another PersistentVolume that would break if a volume's directory left a Node, or returns "".
func (inv inventory) volumeInside(volume claims.Volume, node kube.Node, records []*storage.Stored) string {
	others := slices.Clone(inv.volumes)
	for _, stored := range records {
		others = append(others, claims.Originals(&stored.Record)...)
	}
	for _, other := range others {
		if volume.Displaces(other, node) {
			return other.Metadata.Name
		}
	}
	return ""
}
