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
	if missing, ok := errors.AsType[host.MissingDirError](err); ok {
		advice := "mount its disk; if it was deleted: `sudo mkdir -p " + string(missing) + "`"
		return []controlplane.Obstacle{{Blocks: true, Gone: true, What: missing.Error(), Do: advice}}
	}
	var full *kine.NoSpaceError
	if errors.As(err, &full) {
		what := "a takeover would find no room for the replica in " + full.Dir
		return []controlplane.Obstacle{{Blocks: true, What: what, Do: adviseSpace(full)}}
	}
	if errors.As(d.CheckRebuild(ctx), &full) {
		what := "kine 0.14.15 and later rebuild their database when they start, and would fill the file system of " + full.Dir + " with it"
		return []controlplane.Obstacle{{What: what, Do: adviseSpace(full)}}
	}
	return nil
}

// adviseSpace says how much room is needed. It rounds up to 64 MiB, since every change of the text is logged as new.
func adviseSpace(full *kine.NoSpaceError) string {
	const stepMiB = 64
	const step = stepMiB << 20
	steps := (full.Need + step - 1) / step
	return fmt.Sprintf("make room there: %d MiB free are enough", steps*stepMiB)
}

// judgeRunSpace returns an obstacle if /run is full. A lack of bytes blocks a takeover only if the lease file has no
// space reserved, or the control plane runs in containers: systemd can still start units, but a container runtime cannot.
func judgeRunSpace(space host.RunSpace, kind config.Kind) []controlplane.Obstacle {
	found := controlplane.Obstacle{Blocks: true, Do: "delete what fills it, which `sudo du -xah /run | sort -h | tail` shows, or reboot the host"}
	switch {
	case space.NoInodes:
		found.What = "/run has too many files, so units cannot start"
		found.Do = "delete those that fill it, which `sudo du -x --inodes /run | sort -n | tail` shows, or reboot the host"
	case space.ReserveErr != nil:
		found.What = "/run cannot be written (" + space.ReserveErr.Error() + ")"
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
