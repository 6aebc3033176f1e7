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

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/util/yamledit"
)

// Critical lists the settings that must be the same on all servers: those for which k3s itself refuses a second
// server (CriticalControlArgs), and those with which a server changes, deletes or leaves out parts of the cluster.
var Critical = append([]string{"cluster-cidr", "cluster-dns", "cluster-domain", "disable", "disable-cloud-controller", "disable-helm-controller", "disable-kube-proxy",
	"disable-network-policy", "egress-selector-mode", "embedded-registry", "flannel-backend", "flannel-external-ip", "flannel-ipv6-masq", "secrets-encryption",
	"secrets-encryption-provider", "service-cidr", "supervisor-metrics", "default-local-storage-path", "disable-apiserver", "disable-controller-manager",
	"disable-scheduler", "service-node-port-range", "servicelb-namespace", "system-default-registry", "supervisor-port", "helm-controller-arg", "helm-job-image"},
	clusterVariables...)

// programArgs lists the settings that hand flags to the programs of the control plane.
var programArgs = []string{"kube-apiserver-arg", "kube-controller-arg", "kube-controller-manager-arg", "kube-scheduler-arg", "kube-cloud-controller-arg", "kube-cloud-controller-manager-arg"}

// Shared returns the settings of this server that every other server of the cluster should have, too: those of
// [Critical] and the flags for the programs of the control plane, as far as they are set.
func (s *Settings) Shared() map[string][]string {
	out := map[string][]string{}
	for _, flag := range slices.Concat(Critical, programArgs) {
		switch {
		case s.From(flag) == "":
		case isVariable(flag) && s.command == Agent: // the server's value replaces it
		case flagKinds[flag]&list != 0:
			out[flag] = s.All(flag)
		default:
			out[flag] = []string{s.Get(flag)}
		}
	}
	return out
}

// Comparable returns the value of a setting of [Critical] in a form that does not depend on the order of a list.
func (s *Settings) Comparable(flag string) string {
	values := strings.Split(s.Get(flag), ",")
	if flagKinds[flag]&unsplit != 0 {
		values = s.All(flag)
		for i, value := range values {
			values[i] = strconv.Quote(value)
		}
	}
	slices.Sort(values)
	return strings.Join(slices.Compact(values), ",")
}

// MissingSharedFlags returns the values that must be added to this k3s server's configuration, as YAML, so that it has
// the master's cluster-wide settings. master is the result of [Settings.Shared] there. A flag that is set to another
// value here is left as it is, and `relevo status` reports the difference. The exceptions are the lists `disable` and
// *-arg, which get the master's values in addition.
func (s *Settings) MissingSharedFlags(master map[string][]string) (out []FlagValue) {
	// The master's settings come from the network, so accept only the flags that Shared would return.
	for _, flag := range slices.Sorted(slices.Values(slices.Concat(Critical, programArgs))) {
		if isVariable(flag) {
			out = append(out, s.missingVariable(flag, master[flag])...)
			continue
		}
		var missing []string
		for _, value := range master[flag] {
			if !slices.Contains(s.All(flag), value) && value != s.Get(flag) {
				missing = append(missing, strconv.QuoteToASCII(value))
			}
		}
		if len(missing) == 1 && flagKinds[flag]&boolean != 0 {
			missing[0] = strconv.FormatBool(missing[0] == `"true"`)
		}
		extendable := flag == "disable" || flagKinds[flag]&unsplit != 0
		mayAdd := extendable || s.From(flag) == ""
		fitsFlag := len(missing) == 1 || flagKinds[flag]&list != 0
		if len(missing) > 0 && mayAdd && fitsFlag {
			out = append(out, FlagValue{Flag: flag, Value: strings.Join(missing, ", ")})
		}
	}
	return out
}

// Flags returns the flags that the named settings, such as kube-apiserver-arg, pass to their programs. Without names it
// returns those for all programs of the control plane.
func (s *Settings) Flags(names ...string) (passed flags.List) {
	if len(names) == 0 {
		names = programArgs
	}
	for _, name := range names {
		for _, v := range s.flags[name] {
			passed = append(passed, flags.Parse([]string{"--" + strings.TrimLeft(v.text, "-")}, func(int) string { return v.from })...)
		}
	}
	return passed
}

// Programs returns the flags that k3s hands to each program of the control plane, by the program's name.
func (s *Settings) Programs() map[string]flags.List {
	return map[string]flags.List{
		"kube-apiserver": s.Flags("kube-apiserver-arg"), "kube-scheduler": s.Flags("kube-scheduler-arg"),
		"kube-controller-manager":       s.Flags("kube-controller-arg", "kube-controller-manager-arg"),
		"kube-cloud-controller-manager": s.Flags("kube-cloud-controller-arg", "kube-cloud-controller-manager-arg"),
	}
}

// nodeFlags lists the settings that describe the node itself, and that both the k3s server and the k3s agent know.
var nodeFlags = []string{"container-runtime-endpoint", "data-dir", "default-runtime", "docker", "flannel-conf", "flannel-iface", "kube-proxy-arg", "kubelet-arg",
	"apiserver-lb-policy", "node-external-ip", "node-ip", "node-label", "node-name", "node-taint", "pause-image", "prefer-bundled-bin", "private-registry", "protect-kernel-defaults",
	"resolv-conf", "selinux", "snapshotter", "with-node-id"}

// NodeArgsAndEnv returns the arguments and environment variables with which this unit configures its node. The unit for
// the other role, k3s server or k3s agent, needs them too, and cannot get them from the shared configuration files.
func (s *Settings) NodeArgsAndEnv() (args []string, env map[string]string) {
	env = map[string]string{}
	for _, flag := range nodeFlags {
		for _, v := range s.flags[flag] {
			if v.from == unitArguments {
				args = append(args, "--"+flag+"="+v.text)
			}
		}
	}
	for name, v := range s.env {
		isOfNode := strings.HasPrefix(name, "CONTAINERD_") || strings.HasPrefix(name, "K3S_P2P_")
		if slices.Contains(nodeFlags, environmentFlags[name]) || isOfNode || strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			env[name] = v.text
		}
	}
	return args, env
}

// NodeName returns the name that these settings give the node, in lower case, and where it is set (see
// [Settings.From]). The name is "" if it is the host name. It is meant for comparisons and messages: with-node-id adds
// the words " with an id".
func (s *Settings) NodeName() (name, from string) {
	name = s.Get("node-name")
	from = s.From("node-name")
	if host, _ := os.Hostname(); strings.EqualFold(name, host) {
		name = ""
	}
	if on, _ := s.On("with-node-id"); on {
		name = cmp.Or(name, "by the host name") + " with an id"
		from = cmp.Or(from, s.From("with-node-id"))
	}
	return strings.ToLower(name), from
}

// MissingAgentFlags compares s, the settings of a k3s server, with those of the k3s agent on the same host. It lists
// the node settings that the k3s agent reads from its configuration files and that the server lacks, each as "flag
// (where it is set)". That happens if the server has a configuration file of its own, and no link to the k3s agent's.
func (s *Settings) MissingAgentFlags(agent *Settings) (out []string) {
	// These flags concern only the k3s agent, have a check of their own, or count only when the Node is created.
	ignored := []string{"server", "token", "token-file", "lb-server-port", "disable-apiserver-lb", "debug", "v", "vmodule", "log", "alsologtostderr",
		"node-name", "with-node-id", "node-ip", "node-label", "node-taint"}
	for _, flag := range slices.Sorted(maps.Keys(agent.flags)) {
		agentFrom := agent.From(flag)
		if agentFrom == unitArguments || slices.Contains(ignored, flag) || flagKinds[flag]&serverOnly != 0 {
			continue
		}
		serverFrom := s.From(flag)
		// From returns "PATH line N" for a value in a file. A single value in the server's own file or arguments may differ.
		setOnPurpose := serverFrom == unitArguments || strings.HasPrefix(serverFrom, s.file+" ")
		missing := s.Get(flag) != agent.Get(flag) && !setOnPurpose
		if flagKinds[flag]&list != 0 {
			missing = slices.ContainsFunc(agent.All(flag), func(v string) bool { return !slices.Contains(s.All(flag), v) })
		}
		if missing {
			out = append(out, flag+" ("+agentFrom+")")
		}
	}
	return out
}

// AdviseLinks returns the advice for a k3s server with a configuration file of its own that does not read the k3s
// agent's config.yaml: to link that file into the .d directory of its own.
func (s *Settings) AdviseLinks() string {
	return fmt.Sprintf("link the file into the server's folder: `sudo mkdir -p %[1]s.d`, then `sudo ln -s %[2]s %[1]s.d%[3]s`, or the same with the file of config.yaml.d under its own name",
		s.file, ConfigFile, nodeFileLink)
}

// Readdress updates node-ip after DHCP has given this host another address in the same network, since k3s does not
// start with the old one. It returns the path and the new text of the file that sets node-ip, and writes nothing. path
// is "" if nothing has to change. own is the host's present address, and hasAddress reports whether the host has a
// given address.
func (s *Settings) Readdress(root string, own netip.Prefix, hasAddress func(netip.Addr) bool) (path string, text []byte, err error) {
	for _, v := range s.flags["node-ip"] {
		for part := range strings.SplitSeq(v.text, ",") {
			configured, err := netip.ParseAddr(strings.TrimSpace(part))
			file, line, inFile := strings.Cut(v.from, " line ") // "PATH line N" if a configuration file sets it
			if err != nil || !inFile || !own.Contains(configured) || hasAddress(configured) {
				continue
			}
			return replaceAddress(hostPath(root, file), line, v.text, configured, own.Addr())
		}
	}
	return "", nil, nil
}

// replaceAddress returns the real path of a YAML file, and its text with old replaced by current in the scalar that is
// on the given line and has the given value. That scalar may list several addresses, with commas.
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
