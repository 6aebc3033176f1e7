package bugreport

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/program"
)

const maxHostFile = 1 << 20

// hostFiles lists the files that describe board and kernel, each with a pattern for the parts that are published.
var hostFiles = []struct{ path, keep string }{
	{"/proc/device-tree/model", `[^\x00]+`},
	{"/etc/os-release", `(?m)^PRETTY_NAME=.*`},
	{"/proc/version", `.+`},
	{"/proc/cmdline", `\b(?:cgroup_\w+|psi|rootfstype|systemd\.unified_cgroup_hierarchy)=\w+`},
	{"/proc/cpuinfo", `(?m)^(?:model name|Hardware|Revision|CPU part)\s*:.*`},
	{"/proc/meminfo", `(?m)^(?:Mem|Swap|Dirty|Mlocked).*`},
	{"/proc/uptime", `.+`},
	{"/proc/loadavg", `.+`},
	{"/sys/class/thermal/thermal_zone0/temp", `.+`},
	{"/proc/mounts", `(?m)^(?:/dev/\S+ \S+|\S+ /|\S+ /sys/fs/cgroup) \S+ r[ow]`},
	{"/proc/modules", `(?m)^(?:nf|xt_|ip_|ip6_|\w+_diag|\w+_wdt)\w*`},
}

func (c *collector) host(context.Context) (string, error) {
	var text strings.Builder
	var errs []error
	for _, file := range hostFiles {
		content, err := durable.ReadBounded(filepath.Join(c.Root, file.path), maxHostFile)
		parts := regexp.MustCompile(file.keep).FindAllString(string(content), -1)
		if errors.Is(err, fs.ErrNotExist) {
			parts = []string{"This host has no such file."}
		} else {
			errs = append(errs, err)
		}
		fmt.Fprintf(&text, "# %s\n%s\n\n", file.path, strings.Join(parts, "\n"))
	}
	interfaces, err := net.Interfaces()
	errs = append(errs, err)
	text.WriteString("# network interfaces\n")
	for _, link := range interfaces {
		addresses, err := link.Addrs()
		errs = append(errs, err)
		fmt.Fprintf(&text, "%s mtu %d %v %v\n", link.Name, link.MTU, link.Flags, addresses)
	}
	return text.String(), errors.Join(errs...)
}

// versions does not run k3s, which takes long on a slow card. The status has its version.
func (c *collector) versions(ctx context.Context) (string, error) {
	output, err := program.Run(ctx, "dpkg-query", "--show", "--showformat=${Package}\t${Version}\t${Architecture}\n",
		"relevo*", "systemd", "avahi-daemon", "nftables", "iptables", "kubelet", "kubeadm", "containerd*", "raspi-firmware")
	text := fmt.Sprintf("this program: relevo %s (%s, %s)\n", c.Version, runtime.Version(), runtime.GOARCH)
	for line := range strings.SplitSeq(output, "\n") {
		if strings.Contains(line, "\t") && !strings.Contains(line, "\t\t") {
			text += line + "\n"
			err = nil // dpkg-query also fails if only some of the packages are unknown.
		}
	}
	return text, err
}

// unitNames lists the units of relevo and of the control plane.
func (c *collector) unitNames() []string {
	names := []string{
		"relevo.service", "relevo-firstboot.service", "relevo-lease-watch.service", "relevo-packet.socket",
		"relevo-web.service", "relevo-worker.service", "k3s.service", "k3s-agent.service", "kubelet.service",
	}
	if candidate := c.config.Candidate; candidate != nil {
		names = slices.Concat(names, candidate.ControlPlane.Units, candidate.ControlPlane.StandbyUnits)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// units returns the state of each unit. `systemctl status` would add command lines and log entries.
func (c *collector) units(ctx context.Context) (string, error) {
	const properties = "Id,LoadState,UnitFileState,ActiveState,SubState,Result,NRestarts,MainPID,ExecMainStatus,StateChangeTimestamp,DropInPaths"
	args := append([]string{"show", "--property=" + properties, "--"}, c.unitNames()...)
	output, err := program.Run(ctx, "systemctl", args...)
	if err != nil && ctx.Err() != nil {
		return "", errors.New("systemd did not answer within the time limit")
	}
	if err != nil {
		return "", err
	}
	return output + "\n", nil
}
