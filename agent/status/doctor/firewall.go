package doctor

import (
	"context"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/status/firewall"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/systemd"
)

// podBridge is the interface through which flannel's pods reach their host.
const podBridge = "cni0"

// checkFirewalls checks that ufw and firewalld, where they are on, admit pods to this host.
func checkFirewalls(ctx context.Context, m *systemd.Manager, found detect.Found) (out []api.Finding) {
	root := os.DirFS("/")
	networks := clusterNetworks(root, found)
	if len(networks) == 0 {
		return nil
	}
	if firewall.UFWFilters(root) {
		trusted, err := ufwTrusted(root)
		out = append(out, ufw.judge(networks, trusted, err))
	}
	if firewalldFilters(ctx, m) {
		zones, err := exec.CommandContext(ctx, "firewall-cmd", "--list-all-zones").Output()
		out = append(out, firewalld.judge(networks, firewalldTrusted(string(zones)), err))
	}
	return out
}

// clusterNetworks returns the networks of pods and services. A worker knows only that of pods, from flannel.
func clusterNetworks(root fs.FS, found detect.Found) []netip.Prefix {
	if s := found.Server; s != nil {
		return parseNetworks(s.Get("cluster-cidr"), s.Get("service-cidr"))
	}
	if found.Kind == detect.Kubeadm {
		if pod, err := kubeadm.Read(kubeadm.Dir, "kube-controller-manager"); err == nil {
			return parseNetworks(pod.Flag("cluster-cidr"), pod.Flag("service-cluster-ip-range"))
		}
	}
	const flannel = "run/flannel/subnet.env"
	return parseNetworks(plaintext.ShellVariable(root, flannel, "FLANNEL_NETWORK"), plaintext.ShellVariable(root, flannel, "FLANNEL_IPV6_NETWORK"))
}

// parseNetworks returns the networks in comma-separated lists, and skips all else.
func parseNetworks(lists ...string) (networks []netip.Prefix) {
	for text := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		if network, err := netip.ParsePrefix(strings.TrimSpace(text)); err == nil {
			networks = append(networks, network.Masked())
		}
	}
	return networks
}

// ufwTrusted returns the sources that may reach every port. It reads ufw's own notes of its rules, since the output of
// `ufw status` is translated.
func ufwTrusted(root fs.FS) (trusted []netip.Prefix, err error) {
	for _, file := range []string{"etc/ufw/user.rules", "etc/ufw/user6.rules"} {
		text, err := fs.ReadFile(root, file)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			var action, destination, source, direction string
			_, err := fmt.Sscanf(line, "### tuple ### %s any any %s any %s %s", &action, &destination, &source, &direction)
			if err == nil && strings.HasPrefix(action, "allow") && strings.HasSuffix(destination, "/0") && (direction == "in" || direction == "in_"+podBridge) {
				trusted = append(trusted, parseNetworks(source)...)
			}
		}
	}
	return trusted, nil
}

// firewalldFilters reports whether firewalld runs, and its default zone refuses what no rule allows.
func firewalldFilters(ctx context.Context, m *systemd.Manager) bool {
	if s, err := m.State(ctx, "firewalld.service"); err != nil || s.Down() {
		return false
	}
	zone, _ := exec.CommandContext(ctx, "firewall-cmd", "--list-all").Output() // the caller's own query reports an error
	return !strings.Contains(string(zone), "target: ACCEPT")
}

// firewalldTrusted returns the sources of the zones that accept everything, from `firewall-cmd --list-all-zones`.
func firewalldTrusted(zones string) (trusted []netip.Prefix) {
	for zone := range strings.SplitSeq(zones, "\n\n") {
		if !strings.Contains(zone, "target: ACCEPT") {
			continue
		}
		for line := range strings.Lines(zone) {
			key, values, _ := strings.Cut(strings.TrimSpace(line), ":")
			switch {
			case key == "sources":
				trusted = append(trusted, parseNetworks(strings.Fields(values)...)...)
			case key == "interfaces" && slices.Contains(strings.Fields(values), podBridge):
				return parseNetworks("0.0.0.0/0", "::/0")
			}
		}
	}
	return trusted
}

// frontend has the commands of a firewall.
type frontend struct {
	name   string
	allow  string // followed by a network
	reload string
}

var (
	ufw       = frontend{name: "ufw", allow: "sudo ufw allow from "}
	firewalld = frontend{name: "firewalld", allow: "sudo firewall-cmd --permanent --zone=trusted --add-source=", reload: " && sudo firewall-cmd --reload"}
)

// judge only warns of a network that is not trusted, since narrower rules may be enough.
func (f frontend) judge(networks, trusted []netip.Prefix, readErr error) api.Finding {
	if readErr != nil {
		return api.Finding{Check: f.name, Result: api.FindingUnknown, What: "cannot read the rules: " + readErr.Error(), Do: "run `relevo doctor` as root"}
	}
	var missing, commands []string
	for _, network := range networks {
		covers := func(p netip.Prefix) bool { return p.Bits() <= network.Bits() && p.Contains(network.Addr()) }
		if !slices.ContainsFunc(trusted, covers) {
			missing = append(missing, network.String())
			commands = append(commands, f.allow+network.String())
		}
	}
	if len(missing) == 0 {
		return api.Finding{Check: f.name, Result: api.FindingOK, What: "has rules that allow the networks of Kubernetes"}
	}
	return api.Finding{Check: f.name, Result: api.FindingWarning,
		What: "no rule allows all traffic from " + strings.Join(missing, " and ") + ", so pods may not reach the API or the kubelet on this host",
		Do:   strings.Join(commands, " && ") + f.reload}
}
