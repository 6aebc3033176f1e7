package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/controlplane/hotstandby"
	"relevo.dev/relevo/agent/lease/leasefile"
)

func newLeaseCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "lease", Short: "Check this host's master lease"}
	file := cmd.PersistentFlags().String("file", leasefile.DefaultPath, "`file` in which the agent records the lease")
	cmd.AddCommand(&cobra.Command{
		Use:   "held",
		Short: "Exit 0 if this host holds the master lease, 1 if not",
		Long: "Exit 0 if this host holds the master lease now, 1 if not.\n\n" +
			"The control plane's units run this before they start (ExecCondition=), so nothing can\n" +
			"start them without the lease: neither a boot, nor Restart=, nor an operator.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if hotstandby.MayStart(hotstandby.MarkPath, currentUnit(), leasefile.Boottime()) {
				return nil // A hot standby's units may start without the lease.
			}
			return checkLeaseHeld(*file, leasefile.Boottime())
		},
	}, &cobra.Command{
		Use:   "paused",
		Short: "Exit 0 if this host is the master of a paused cluster, 1 if not",
		Long: "Exit 0 if this host is the master of a paused cluster, 1 if not. While paused, the lease\n" +
			"does not end and no standby takes over.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if lease, err := leasefile.Read(*file); err != nil || lease.Deadline != leasefile.Forever {
				return errNotPaused
			}
			return nil
		},
	})
	return cmd
}

// currentUnit returns the systemd service that this process belongs to, or "" if there is none.
func currentUnit() string {
	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(cgroups)) { // hierarchy:controllers:path
		if name := path.Base(strings.TrimSpace(line)); strings.HasSuffix(name, ".service") {
			return name
		}
	}
	return ""
}

var errNotPaused = errors.New("this host is not the master of a paused cluster; " +
	"`relevo status` shows which host is the master, and whether failover is paused")

// errNotHeld means that the unit must not start. systemd shows the text in the unit's log.
var errNotHeld = errors.New("this host does not hold the master lease")

// errBarred means that the unit must not start yet, although this host has the lease.
var errBarred = errors.New("this host is becoming the master, and its datastore is not in place yet; " +
	"relevo starts the control plane when it is, and `relevo status` shows the progress")

// checkLeaseHeld returns errBarred or errNotHeld, with the reason, unless the lease in file lets the control plane run at the
// boot time now.
func checkLeaseHeld(file string, now time.Duration) error {
	const advice = "; `relevo status` shows which host does"
	lease, err := leasefile.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w%s", errNotHeld, advice)
	case err != nil:
		return fmt.Errorf("%w: %w%s", errNotHeld, err, advice)
	case now >= lease.Deadline:
		return fmt.Errorf("%w any more: the lease of term %d ended %v ago%s",
			errNotHeld, lease.Term, (now - lease.Deadline).Round(time.Millisecond), advice)
	case !lease.Held(now):
		return fmt.Errorf("%w for much longer, so the control plane is being stopped%s", errNotHeld, advice)
	case leasefile.UnitsBarred(file):
		return errBarred
	}
	return nil
}
