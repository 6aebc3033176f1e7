package workloads

import (
	"context"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/addons/volumes/volumes/backups"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
)

// maxGaps bounds the size of a status.
const maxGaps = 8

// findBackupGaps returns the owner's jobs that lack protected claims. Without such claims it reads nothing.
func findBackupGaps(ctx context.Context, env storage.Env, seen *judge.Cluster) ([]api.BackupGap, error) {
	var dirs []backups.Directory
	for _, view := range seen.Records {
		for _, claim := range view.Record.Claims {
			if !claim.Leaving {
				dirs = append(dirs, backups.Directory{
					Record: view.Record.Name,
					Claim:  claim,
					Place:  view.Record.Primary,
				})
			}
		}
	}
	if len(dirs) == 0 {
		return nil, nil
	}
	readers, err := volumes.ReadReaders(ctx, env)
	if err != nil {
		return nil, err
	}
	cluster := backups.Cluster{Readers: readers}
	for _, volume := range seen.Volumes {
		cluster.Volumes = append(cluster.Volumes, volume.Volume)
	}
	for _, host := range seen.Hosts {
		cluster.Nodes = append(cluster.Nodes, host.Node)
	}
	gaps := cluster.Gaps(dirs)
	return gaps[:min(len(gaps), maxGaps)], nil
}
