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
			if hotstandby.MayStart(hotstandby.MarkPath, ownUnit(), leasefile.Boottime()) {
				return nil // on a standby, for the standby itself
			}
			return leaseHeld(*file, leasefile.Boottime())
		},
	}, &cobra.Command{
		Use:   "paused",
		Short: "Exit 0 if this host is the master of a paused cluster, 1 if not",
		Long: "Exit 0 if this host is the master of a paused cluster, 1 if not. While paused, the lease\n" +
			"does not end and no standby takes over.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if l, err := leasefile.Read(*file); err != nil || l.Deadline != leasefile.Forever {
				return errNotPaused
			}
			return nil
		},
	})
	return cmd
}

// ownUnit returns the service that this process belongs to; "" = none.
func ownUnit() string {
	b, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return ""
	}
	for l := range strings.Lines(string(b)) { // hierarchy:controllers:path
		if name := path.Base(strings.TrimSpace(l)); strings.HasSuffix(name, ".service") {
			return name
		}
	}
	return ""
}

var errNotPaused = errors.New("this host is not the master of a paused cluster; `relevo status` shows which host is the master, and whether failover is paused")

// errNotHeld means that the unit must not start. systemd shows the text in the unit's log.
var errNotHeld = errors.New("this host does not hold the master lease")

func leaseHeld(file string, now time.Duration) error {
	const advice = "; `relevo status` shows which host does"
	l, err := leasefile.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w%s", errNotHeld, advice)
	case err != nil:
		return fmt.Errorf("%w: %w%s", errNotHeld, err, advice)
	case now >= l.Deadline:
		return fmt.Errorf("%w any more: the lease of term %d ended %v ago%s", errNotHeld, l.Term, (now - l.Deadline).Round(time.Millisecond), advice)
	case !l.Held(now):
		return fmt.Errorf("%w for much longer, so the control plane is being stopped%s", errNotHeld, advice)
	}
	return nil
}
