package k3s

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/flags"
)

// Critical lists the settings that must be the same on all servers: those for which k3s itself refuses a second
// server (CriticalControlArgs), and those with which a server deletes parts of the cluster or leaves them out.
var Critical = []string{"cluster-cidr", "cluster-dns", "cluster-domain", "disable", "disable-cloud-controller", "disable-helm-controller", "disable-kube-proxy",
	"disable-network-policy", "egress-selector-mode", "embedded-registry", "flannel-backend", "flannel-external-ip", "flannel-ipv6-masq", "secrets-encryption",
	"secrets-encryption-provider", "service-cidr", "supervisor-metrics"}

// programArgs lists the settings that hand flags to the programs of the control plane.
var programArgs = []string{"kube-apiserver-arg", "kube-controller-arg", "kube-controller-manager-arg", "kube-scheduler-arg", "kube-cloud-controller-arg", "kube-cloud-controller-manager-arg"}

// Shared returns the settings that another server of this cluster should have, too.
func (s *Settings) Shared() map[string][]string {
	out := map[string][]string{}
	for _, flag := range slices.Concat(Critical, programArgs, []string{"default-local-storage-path", "service-node-port-range", "servicelb-namespace", "system-default-registry"}) {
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

// NodeName returns what decides the name of the node, and where that stands; "" = the host name alone.
func (s *Settings) NodeName() (name, from string) {
	name, from = s.Get("node-name"), s.From("node-name")
	if host, _ := os.Hostname(); strings.EqualFold(name, host) {
		name = ""
	}
	if on, _ := s.On("with-node-id"); on {
		name, from = name+"-ID", cmp.Or(from, s.From("with-node-id"))
	}
	return strings.ToLower(name), from
}

// Unread lists the files of the node that a server with a file of its own lacks a link to. They came after `init`.
func (s *Settings) Unread(root string) (paths []string) {
	if !s.readsNodeFiles {
		return nil
	}
	nodes, _ := (&Settings{file: ConfigFile}).paths(root)
	own, _ := s.paths(root)
	for _, path := range nodes[min(1, len(nodes)):] {
		file, err := os.Stat(hostPath(root, path))
		if err == nil && !slices.ContainsFunc(own, func(p string) bool { fi, _ := os.Stat(hostPath(root, p)); return os.SameFile(fi, file) }) {
			paths = append(paths, path)
		}
	}
	return paths
}

// AdviseLink tells how to let the server read such a file.
func (s *Settings) AdviseLink(path string) string {
	return fmt.Sprintf("`sudo ln -s ../config.yaml.d/%s %s.d/`; move settings that only the server knows into %[2]s", filepath.Base(path), s.file)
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
			if path, err = filepath.EvalSymlinks(hostPath(root, file)); err == nil {
				text, err = readSmallFile(path)
			}
			lines := bytes.SplitAfter(text, []byte("\n"))
			line, _ := strconv.Atoi(at)
			if err != nil || line < 1 || line > len(lines) {
				return "", nil, err
			}
			lines[line-1] = bytes.Replace(lines[line-1], []byte(was.String()), []byte(own.Addr().String()), 1)
			return path, bytes.Join(lines, nil), nil
		}
	}
	return "", nil, nil
}
