package k3s

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/util/yamledit"
)

// Critical lists the settings that must be the same on all servers: those for which k3s itself refuses a second
// server (CriticalControlArgs), and those with which a server changes, deletes or leaves out parts of the cluster.
var Critical = []string{"cluster-cidr", "cluster-dns", "cluster-domain", "disable", "disable-cloud-controller", "disable-helm-controller", "disable-kube-proxy",
	"disable-network-policy", "egress-selector-mode", "embedded-registry", "flannel-backend", "flannel-external-ip", "flannel-ipv6-masq", "secrets-encryption",
	"secrets-encryption-provider", "service-cidr", "supervisor-metrics", "default-local-storage-path", "disable-apiserver", "disable-controller-manager",
	"disable-scheduler", "service-node-port-range", "servicelb-namespace", "system-default-registry"}

// programArgs lists the settings that hand flags to the programs of the control plane.
var programArgs = []string{"kube-apiserver-arg", "kube-controller-arg", "kube-controller-manager-arg", "kube-scheduler-arg", "kube-cloud-controller-arg", "kube-cloud-controller-manager-arg"}

// Shared returns the settings that another server of this cluster should have, too.
func (s *Settings) Shared() map[string][]string {
	out := map[string][]string{}
	for _, flag := range slices.Concat(Critical, programArgs) {
		switch {
		case s.From(flag) == "":
		case flagKinds[flag]&list != 0:
			out[flag] = s.All(flag)
		default:
			out[flag] = []string{s.Get(flag)}
		}
	}
	return out
}

// Lacks returns what this server has to be told to have the settings that [Settings.Shared] returned on the master.
// What a person has set otherwise here stays, and `relevo status` tells it.
func (s *Settings) Lacks(master map[string][]string) (out []FlagValue) {
	sample := &Settings{flags: map[string][]setting{}}
	for flag := range master {
		sample.flags[flag] = []setting{{from: "the master"}}
	}
	for _, flag := range slices.Sorted(maps.Keys(sample.Shared())) { // no other flag is taken from the network
		adds := flag == "disable" || flagKinds[flag]&unsplit != 0
		var values []string
		for _, v := range master[flag] {
			if !slices.Contains(s.All(flag), v) && v != s.Get(flag) {
				values = append(values, strconv.QuoteToASCII(v))
			}
		}
		if len(values) == 1 && flagKinds[flag]&boolean != 0 {
			values[0] = strconv.FormatBool(values[0] == `"true"`)
		}
		if len(values) > 0 && (adds || s.From(flag) == "") && (len(values) == 1 || flagKinds[flag]&list != 0) {
			out = append(out, FlagValue{flag, strings.Join(values, ", ")})
		}
	}
	return out
}

// Flags returns the flags that a setting such as kube-apiserver-arg hands on; without a name those of all programs.
func (s *Settings) Flags(names ...string) (l flags.List) {
	if len(names) == 0 {
		names = programArgs
	}
	for _, name := range names {
		for _, v := range s.flags[name] {
			l = append(l, flags.Parse([]string{"--" + strings.TrimLeft(v.text, "-")}, func(int) string { return v.from })...)
		}
	}
	return l
}

// Programs returns the flags that k3s hands to each program of the control plane, by the program's name.
func (s *Settings) Programs() map[string]flags.List {
	return map[string]flags.List{
		"kube-apiserver": s.Flags("kube-apiserver-arg"), "kube-scheduler": s.Flags("kube-scheduler-arg"),
		"kube-controller-manager":       s.Flags("kube-controller-arg", "kube-controller-manager-arg"),
		"kube-cloud-controller-manager": s.Flags("kube-cloud-controller-arg", "kube-cloud-controller-manager-arg"),
	}
}

// nodeFlags lists the settings that make a node what it is, and that server and agent both know.
var nodeFlags = []string{"container-runtime-endpoint", "data-dir", "default-runtime", "docker", "flannel-conf", "flannel-iface", "kube-proxy-arg", "kubelet-arg",
	"node-external-ip", "node-ip", "node-label", "node-name", "node-taint", "pause-image", "prefer-bundled-bin", "private-registry", "protect-kernel-defaults",
	"resolv-conf", "selinux", "snapshotter", "with-node-id"}

// OfNode returns what this unit is told of its node outside of the files, which the unit for the other role needs, too.
func (s *Settings) OfNode() (args []string, env map[string]string) {
	env = map[string]string{}
	for _, flag := range nodeFlags {
		for _, v := range s.flags[flag] {
			if v.from == unitArguments {
				args = append(args, "--"+flag+"="+v.text)
			}
		}
	}
	for name, v := range s.env {
		if slices.Contains(nodeFlags, environmentFlags[name]) || strings.HasPrefix(name, "CONTAINERD_") || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			env[name] = v.text
		}
	}
	return args, env
}

// NodeName returns what decides the name of the node, and where that stands; "" = the host name alone.
func (s *Settings) NodeName() (name, from string) {
	name, from = s.Get("node-name"), s.From("node-name")
	if host, _ := os.Hostname(); strings.EqualFold(name, host) {
		name = ""
	}
	if on, _ := s.On("with-node-id"); on {
		name, from = cmp.Or(name, "by the host name")+" with an id", cmp.Or(from, s.From("with-node-id"))
	}
	return strings.ToLower(name), from
}

// Unread lists the settings of the node that the agent has from its files, and that this server, which has a file of
// its own, lacks.
func (s *Settings) Unread(agent *Settings) (out []string) {
	// These are the agent's alone, have a check of their own, or count only when the Node is made.
	others := []string{"server", "token", "token-file", "lb-server-port", "disable-apiserver-lb", "debug", "v", "vmodule", "log", "alsologtostderr",
		"node-name", "with-node-id", "node-ip", "node-label", "node-taint"}
	for _, flag := range slices.Sorted(maps.Keys(agent.flags)) {
		from, own := agent.From(flag), s.From(flag)
		if from == unitArguments || slices.Contains(others, flag) || flagKinds[flag]&serverOnly != 0 {
			continue
		}
		lacks := s.Get(flag) != agent.Get(flag) && own != unitArguments && !strings.HasPrefix(own, s.file+" ") // a person may want another value
		if flagKinds[flag]&list != 0 {
			lacks = slices.ContainsFunc(agent.All(flag), func(v string) bool { return !slices.Contains(s.All(flag), v) })
		}
		if lacks {
			out = append(out, flag+" ("+from+")")
		}
	}
	return out
}

// AdviseLinks tells how to let this server read the files of the node.
func (s *Settings) AdviseLinks() string {
	return fmt.Sprintf("link the file into the server's folder: `sudo mkdir -p %[1]s.d`, then `sudo ln -s %[2]s %[1]s.d%[3]s`, or the same with the file of config.yaml.d under its own name",
		s.file, ConfigFile, nodeFileLink)
}

// Readdress returns the file with node-ip and its new text if DHCP has given this host another address in the same
// network: k3s does not start with the old one. path is "" if nothing has to change.
func (s *Settings) Readdress(root string, own netip.Prefix, has func(netip.Addr) bool) (path string, text []byte, err error) {
	for _, v := range s.flags["node-ip"] {
		for part := range strings.SplitSeq(v.text, ",") {
			was, err := netip.ParseAddr(strings.TrimSpace(part))
			file, at, inFile := strings.Cut(v.from, " line ")
			if err != nil || !inFile || !own.Contains(was) || has(was) {
				continue
			}
			return replaceAddress(hostPath(root, file), at, v.text, was, own.Addr())
		}
	}
	return "", nil, nil
}

// replaceAddress returns the real path of a file, and its text with another address in one value of a line.
func replaceAddress(file, line, value string, old, current netip.Addr) (path string, text []byte, err error) {
	path, err = filepath.EvalSymlinks(file)
	if err != nil {
		return "", nil, err
	}
	text, err = readSmallFile(path)
	if err != nil {
		return "", nil, err
	}
	text, err = yamledit.Rewrite(text, func(n *yaml.Node) string {
		if strconv.Itoa(n.Line) != line || scalarText(n) != value {
			return n.Value
		}
		addresses := strings.Split(n.Value, ",")
		for i, address := range addresses {
			if strings.TrimSpace(address) == old.String() {
				addresses[i] = strings.Replace(address, old.String(), current.String(), 1)
			}
		}
		return strings.Join(addresses, ",")
	})
	if err != nil {
		return "", nil, fmt.Errorf("change node-ip to %s in %s: %w", current, path, err)
	}
	return path, text, nil
}
