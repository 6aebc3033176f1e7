package volumes

import (
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// ReadWhereabouts is [steps.Host.Whereabouts] for a host that keeps its records below root. It needs nothing of the
// master, so it works at boot, and under a master of any release.
func ReadWhereabouts(root, host, name string) (_ steps.Whereabouts, known bool) {
	record, known := storage.ReadRecord(root, name)
	if record == nil {
		return steps.Whereabouts{}, known
	}
	return whereabouts(record, host), true
}

func whereabouts(record *plan.Record, host string) steps.Whereabouts {
	where := steps.Whereabouts{IsPrimary: record.Primary.Host == host}
	if copied := record.Copy; copied != nil && copied.Place.Host == host {
		where.Copy = &copied.Copy
	}
	for _, former := range record.FormerClaims {
		if former.Place.Host != host && former.Fate == "" {
			where.Left = append(where.Left, former.Path)
		}
	}
	if record.Removed {
		return where
	}
	for _, claim := range record.Claims {
		volume := originalVolume(claim)
		where.Claims = append(where.Claims, steps.OldPath{
			Claim:       claim.Claim,
			Leaving:     claim.Leaving,
			Provisioned: volume.Provisioned(),
			Remounted:   volume.Spec.HostPath != nil, // The kubelet keeps its own mount of a local volume.
		})
	}
	return where
}
