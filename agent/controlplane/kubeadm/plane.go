package kubeadm

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/util/durable"
)

// Plane is a control plane as its manifests describe it.
type Plane struct {
	owner Board
	pods  map[string]Pod
	texts map[string][]byte
}

// LocalManifestReader returns a function for [ReadPlane] that reads this host's manifests in dir, whether they are
// hidden from the kubelet or not.
func LocalManifestReader(dir string) func(path string) ([]byte, error) {
	return func(path string) ([]byte, error) {
		_, text, err := readManifest(dir, strings.TrimSuffix(filepath.Base(path), ".yaml"))
		return text, err
	}
}

// ReadPlane reads the manifests of the given components, which must include etcd. read reads a file by its path on the
// master.
func ReadPlane(read func(path string) ([]byte, error), components ...string) (Plane, error) {
	plane := Plane{pods: map[string]Pod{}, texts: map[string][]byte{}}
	for _, component := range components {
		path := Manifest(Dir, component)
		text, err := read(path)
		if err != nil {
			return plane, err
		}
		pod, err := Parse(text, component)
		if err == nil && component == etcd {
			plane.owner, err = pod.owner()
		}
		if err != nil {
			return plane, fmt.Errorf("%s: %w", path, err)
		}
		plane.pods[component] = pod
		plane.texts[path] = text
	}
	return plane, nil
}

// ForHost returns the control plane as it would run on the host with the name and address in own. It fails if that
// host's address is of another IP family than the master's.
func (p Plane) ForHost(own Board) (Plane, error) {
	if own.Address.Is4() != p.owner.Address.Is4() {
		return p, fmt.Errorf("the manifests name the master by %s, and this host would take %s, an address of another family", p.owner.Address, own.Address)
	}
	var components []string
	for _, component := range Components {
		if _, ok := p.pods[component]; ok {
			components = append(components, component)
		}
	}
	return ReadPlane(func(path string) ([]byte, error) {
		text, err := localizeManifest(p.texts[path], strings.TrimSuffix(filepath.Base(path), ".yaml"), p.owner, own)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return text, nil
	}, components...)
}

// Pod returns the pod of a component.
func (p Plane) Pod(component string) Pod { return p.pods[component] }

// DataDir returns where etcd keeps its data on the host; "" = nowhere.
func (p Plane) DataDir() string { return p.pods[etcd].DataDir() }

// Port returns the port of the API.
func (p Plane) Port() int {
	if port, err := strconv.ParseUint(p.pods[apiServer].Flag("secure-port"), 10, 16); err == nil {
		return int(port)
	}
	return 6443
}

// HostIndependent returns the control plane with placeholders for the master's name and address. The result is the same
// on every host, so it can be compared.
func (p Plane) HostIndependent() (Plane, error) {
	placeholder := netip.IPv4Unspecified()
	if p.owner.Address.Is6() {
		placeholder = netip.IPv6Unspecified()
	}
	return p.ForHost(Board{Name: "board", Address: placeholder})
}

// Files returns the files of this host that the control plane reads: those that its flags name, and those that are
// mounted as single files, unless a program writes them.
func (p Plane) Files() (out []flags.File) {
	for _, component := range Components {
		pod := p.pods[component]
		out = append(out, pod.Flags.Files(pod.OnHost)...)
		for _, mount := range pod.Mounts {
			if mount.Type == "File" && !slices.ContainsFunc(pod.Flags, func(f flags.Flag) bool { return flags.NamesOutputFile(f.Name) && f.Value == mount.At }) {
				out = append(out, flags.File{Path: mount.Host, Flag: flags.Flag{From: mount.From}})
			}
		}
	}
	return out
}

// Flaw describes a setting with which another host could not take over, and what to do about it.
type Flaw struct{ What, Do string }

// Flaws lists the settings that keep the control plane from moving to another host, such as an address that only the
// master has, or an etcd that relevo cannot replicate. vip is invalid if there is none.
func (p Plane) Flaws(vip netip.Addr) (out []Flaw) {
	add := func(advice, format string, args ...any) {
		out = append(out, Flaw{What: fmt.Sprintf(format, args...), Do: advice})
	}
	if _, err := p.HostIndependent(); err != nil {
		add("correct the manifest on the master", "%v", err)
	}
	for _, component := range Components {
		pod := p.pods[component]
		if len(pod.args) > 0 && filepath.Base(pod.args[0]) != component {
			add("on the master, let the manifest start the program itself", "%s starts %s through %s, so its settings cannot be read", Manifest(Dir, component), component, pod.args[0])
		}
		for _, f := range pod.Flags {
			// etcd's member name is no address, and an override may name an etcd on another machine.
			if !slices.Contains(hostFlags, f.Name) || f.Name == "name" || f.Name == "etcd-servers-overrides" {
				continue
			}
			for _, host := range f.Hosts() {
				isMaster := host == p.owner.Address.String() || host == p.owner.Name // each host puts itself there
				if !flags.ValidOnEveryHost(host) && !isMaster && host != vip.String() {
					add("on the master, write "+p.owner.Address.String()+" there, which each host replaces by its own address", "%v names %s, which another host does not have", f, host)
				}
			}
		}
	}
	etcdFlags := p.pods[etcd].Flags
	includesLoopback := func(url string) bool {
		return slices.Contains([]string{EtcdURL, "https://localhost:2379", "https://0.0.0.0:2379", "https://[::]:2379"}, url)
	}
	if f := etcdFlags.Last("listen-client-urls"); !slices.ContainsFunc(strings.Split(f.Value, ","), includesLoopback) {
		add("on the master, add "+EtcdURL+" to it", "relevo replicates from etcd at %s, and etcd has %v", EtcdURL, f)
	}
	servers := p.pods[apiServer].Flags.Last("etcd-servers")
	usesOneUsualEtcd := !strings.Contains(servers.Value, ",") && strings.HasSuffix(strings.TrimSuffix(servers.Value, "/"), ":2379")
	if !usesOneUsualEtcd {
		add("relevo works with the one etcd that kubeadm makes", "the API server has %v, and relevo replicates the etcd at %s", servers, EtcdURL)
	}
	if p.DataDir() == "" {
		add("on the master, mount a hostPath there", "etcd keeps its data in no folder of the host: %v", etcdFlags.Last("data-dir"))
	}
	return out
}

// DataDirSource returns the file and line at which the manifest of etcd mounts its data directory.
func (p Plane) DataDirSource() string {
	return p.pods[etcd].mountOf(p.pods[etcd].Flag("data-dir")).From
}

// StrayManifests lists the files, other than the four manifests, from which the kubelet would run a part of a control
// plane. The kubelet reads every file whose name does not begin with a dot, even etcd.yaml.bak.
func StrayManifests(dir string) (paths []string) {
	folder := filepath.Join(dir, "manifests")
	entries, _ := os.ReadDir(folder) // after an error the kubelet cannot read the directory either
	for _, entry := range entries {
		component, isYAML := strings.CutSuffix(entry.Name(), ".yaml")
		isExpected := isYAML && slices.Contains(Components, component)
		isFileOrLink := entry.Type().IsRegular() || entry.Type() == fs.ModeSymlink
		if strings.HasPrefix(entry.Name(), ".") || isExpected || !isFileOrLink {
			continue
		}
		path := filepath.Join(folder, entry.Name())
		text, err := durable.ReadBounded(path, maxFileSize)
		var m manifest
		if err != nil || yaml.Unmarshal(text, &m) != nil || !m.Spec.HostNetwork {
			continue
		}
		if slices.ContainsFunc(m.Spec.Containers, func(c container) bool { return slices.Contains(Components, c.program()) }) {
			paths = append(paths, path)
		}
	}
	return paths
}

// Node holds the settings of a host's kubelet that relevo needs.
type Node struct {
	Manifests string // the directory of its static pods
	Runtime   string // the socket of the container runtime
}

// Containerd reports whether the runtime is containerd.
func (n Node) Containerd() bool { return strings.Contains(filepath.Base(n.Runtime), "containerd") }

// ReadNode reads the kubelet's settings from the files that kubeadm and Debian's package write. A later file overrides
// an earlier one. With an error it returns what it could read, and defaults for the rest. root is / except in tests.
func ReadNode(root string) (Node, error) {
	node := Node{Manifests: filepath.Join(Dir, "manifests"), Runtime: "/run/containerd/containerd.sock"}
	var errs []error
	for _, name := range []string{"var/lib/kubelet/config.yaml", "var/lib/kubelet/instance-config.yaml", "var/lib/kubelet/kubeadm-flags.env", "etc/default/kubelet"} {
		text, err := durable.ReadBounded(filepath.Join(root, name), maxFileSize)
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, err)
			}
			continue
		}
		var inFile struct {
			Manifests string `yaml:"staticPodPath"`
			Runtime   string `yaml:"containerRuntimeEndpoint"`
		}
		if filepath.Ext(name) == ".yaml" {
			errs = append(errs, yaml.Unmarshal(text, &inFile))
		}
		for line := range strings.Lines(string(text)) {
			if variable, args, _ := strings.Cut(strings.TrimSpace(line), "="); strings.HasPrefix(variable, "KUBELET_") {
				kubeletFlags := flags.Parse(strings.Fields(strings.Trim(args, `"'`)), func(int) string { return name })
				inFile.Manifests = kubeletFlags.Get("pod-manifest-path")
				inFile.Runtime = kubeletFlags.Get("container-runtime-endpoint")
			}
		}
		node = Node{
			Manifests: filepath.Clean(cmp.Or(inFile.Manifests, node.Manifests)),
			Runtime:   strings.TrimPrefix(cmp.Or(inFile.Runtime, node.Runtime), "unix://"),
		}
	}
	return node, errors.Join(errs...)
}
