package readiness

import (
	"context"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/config"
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

// judgeRun tells what a full /run means for a takeover. systemd starts units without free bytes. A container runtime
// does not, and nothing can be reserved for it.
func judgeRun(space host.RunSpace, kind config.Kind) []controlplane.Obstacle {
	found := controlplane.Obstacle{Blocks: true, Do: "delete what fills it, which `sudo du -xah /run | sort -h | tail` shows, or reboot the host"}
	switch {
	case space.NoInodes:
		found.What = "/run has too many files, so units cannot start"
		found.Do = "delete those that fill it, which `sudo du -x --inodes /run | sort -n | tail` shows, or reboot the host"
	case space.Unreserved != nil:
		found.What = "/run cannot take the lease (" + space.Unreserved.Error() + ")"
	case space.NoBytes && traits(kind).Pods:
		found.What = "/run is full, so the containers of the control plane cannot start"
	case space.NoBytes:
		found.What = "/run is full, so no pod can start on this host"
		found.Blocks = false
	default:
		return nil
	}
	return []controlplane.Obstacle{found}
}
