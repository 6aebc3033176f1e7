package readiness

import (
	"context"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/kine"
)

// inspectSpace checks whether a takeover would have room on the disk, while there is time to make some.
func inspectSpace(ctx context.Context, d host.Data) []controlplane.Obstacle {
	err := d.CheckSpace(ctx)
	var missing host.MissingDirError
	if errors.As(err, &missing) {
		return []controlplane.Obstacle{{Blocks: true, Gone: true, What: missing.Error(), Do: "mount its disk; if it was deleted: `sudo mkdir -p " + string(missing) + "`"}}
	}
	var full *kine.NoSpace
	if errors.As(err, &full) {
		return []controlplane.Obstacle{{Blocks: true, What: "a takeover would find no room for the replica in " + full.Dir, Do: adviseSpace(full)}}
	}
	if errors.As(d.CheckRebuild(ctx), &full) {
		return []controlplane.Obstacle{{What: "kine 0.14.15 and later rebuild their database when they start, and would fill the file system of " + full.Dir + " with it", Do: adviseSpace(full)}}
	}
	return nil
}

// adviseSpace tells how much room is needed, in steps of 64 MiB: a finding that changes is logged again.
func adviseSpace(full *kine.NoSpace) string {
	const step = 64 << 20
	return fmt.Sprintf("make room there: %d MiB free are enough", (full.Need+step-1)/step*step>>20)
}
