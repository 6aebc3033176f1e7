package hostfence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/program"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
)

// The root steps. They take no arguments.
const (
	Probe   = "fence-probe"   // fails if the host could not be fenced
	Prepare = "fence-prepare" // does the same, and lets the host take a lease in this boot
	reboot  = "fence-reboot"
)

const (
	// bootPath has the ID of a boot that is prepared.
	bootPath = "/run/relevo/host-boot"
	// syncLimit is how long a reboot waits for the disks. One on the network never ends.
	syncLimit = 15 * time.Second
)

// Debian's nftables.service flushes all rules when it stops, which is before the last file systems are unmounted.
const (
	keepRulesPath = "/run/systemd/system/nftables.service.d/50-relevo-fence.conf"
	keepRules     = `# relevo: the fence of this host has to last through a shutdown.
[Service]
ExecStop=
ExecStop=/bin/sh -c '[ "$$(systemctl is-system-running)" = stopping ] || nft flush ruleset'
`
)

// Steps returns the root steps of this package.
func Steps() map[string]step.Step {
	plain := func(question bool, do func(context.Context) error) step.Step {
		return step.Step{Question: question, Urgent: true, Limit: step.Query, Do: func(ctx context.Context, _ json.RawMessage, _ *step.Report) (any, error) {
			return nil, do(ctx)
		}}
	}
	return map[string]step.Step{Probe: plain(true, probe), Prepare: plain(false, prepare), reboot: plain(false, rebootIfRevoked)}
}

func probe(context.Context) error {
	if err := gate.ProbeHostFence(); err != nil {
		return fmt.Errorf("its kernel cannot silence it, which takes Linux 5.16 or later with CONFIG_NETFILTER_EGRESS: %w", err)
	}
	for _, dir := range []string{"/", "/usr", "/var/lib"} {
		if isOnNetwork(dir) {
			return fmt.Errorf("it has %s on the network, so it could not run while it is silent", dir)
		}
	}
	return nil
}

// isOnNetwork recognises NFS, iSCSI and NBD.
func isOnNetwork(dir string) bool {
	var system unix.Statfs_t
	var file unix.Stat_t
	if unix.Statfs(dir, &system) != nil || unix.Stat(dir, &file) != nil {
		return false
	}
	device, _ := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(file.Dev), unix.Minor(file.Dev))) // It may have none.
	return system.Type == unix.NFS_SUPER_MAGIC || strings.Contains(device, "/session") || strings.Contains(device, "/nbd")
}

func prepare(ctx context.Context) error {
	if err := probe(ctx); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(keepRulesPath), 0o755); err != nil {
		return err
	}
	if err := durable.Replace(keepRulesPath, []byte(keepRules), 0o644); err != nil {
		return err
	}
	// A reload takes seconds on a small board. systemd reads the file by itself when the unit is enabled later.
	if _, inactive := program.Run(ctx, "systemctl", "is-active", "nftables.service"); inactive == nil {
		if _, err := program.Run(ctx, "systemctl", "daemon-reload"); err != nil {
			return err
		}
	}
	boot, err := health.BootID("/")
	if err != nil {
		return err
	}
	return durable.Replace(bootPath, []byte(boot), 0o600)
}

// rebootIfRevoked stops no unit, and unmounts nothing: that would wait for the storage which the fence keeps away.
func rebootIfRevoked(ctx context.Context) error {
	if !volumelease.HasMoved(statePath, step.ReadText(bootPath)) {
		return errors.New("the lease of this host is not revoked")
	}
	var wg sync.WaitGroup
	for _, dir := range diskMounts(step.ReadText("/proc/self/mounts")) {
		wg.Go(func() {
			if file, err := os.Open(dir); err == nil {
				_ = unix.Syncfs(int(file.Fd())) // Otherwise it is as after a power cut.
				file.Close()
			}
		})
	}
	synced := make(chan struct{})
	go func() {
		wg.Wait()
		close(synced)
	}()
	wait.ForOr(ctx, syncLimit, synced)
	if err := unix.Reboot(unix.LINUX_REBOOT_CMD_RESTART); err != nil {
		return fmt.Errorf("reboot: %w", err)
	}
	return nil
}

// diskMounts returns one mount point of each block device.
func diskMounts(table string) (dirs []string) {
	seen := map[string]bool{}
	for line := range strings.Lines(table) {
		if fields := strings.Fields(line); len(fields) > 1 && strings.HasPrefix(fields[0], "/dev/") && !seen[fields[0]] {
			seen[fields[0]] = true
			dirs = append(dirs, strings.ReplaceAll(fields[1], `\040`, " "))
		}
	}
	return dirs
}
