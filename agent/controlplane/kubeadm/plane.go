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

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/util/durable"
)

// Plane is a control plane as its manifests describe it.
type Plane struct {
	owner Board
	pods  map[string]Pod
	texts map[string][]byte
}

// Here returns a function that reads this host's files for [ReadPlane], whether they wait for the lease or not.
func Here(dir string) func(path string) ([]byte, error) {
	return func(path string) ([]byte, error) {
		_, text, err := readManifest(dir, strings.TrimSuffix(filepath.Base(path), ".yaml"))
		return text, err
	}
}

// ReadPlane reads the manifests of some components, among them etcd. read reads a file by its path on the master.
func ReadPlane(read func(path string) ([]byte, error), components ...string) (Plane, error) {
	c := Plane{pods: map[string]Pod{}, texts: map[string][]byte{}}
	for _, component := range components {
		path := Manifest(Dir, component)
		text, err := read(path)
		if err != nil {
			return c, err
		}
		p, err := Parse(text, component)
		if err == nil && component == etcd {
			c.owner, err = p.owner()
		}
		if err != nil {
			return c, fmt.Errorf("%s: %w", path, err)
		}
		c.pods[component], c.texts[path] = p, text
	}
	return c, nil
}

// On returns the control plane as it would run on another board.
func (c Plane) On(own Board) (Plane, error) {
	if own.Address.Is4() != c.owner.Address.Is4() {
		return c, fmt.Errorf("the manifests name the master by %s, and this host would take %s, an address of another family", c.owner.Address, own.Address)
	}
	var components []string
	for _, component := range Components {
		if _, ok := c.pods[component]; ok {
			components = append(components, component)
		}
	}
	return ReadPlane(func(path string) ([]byte, error) {
		text, err := rename(c.texts[path], strings.TrimSuffix(filepath.Base(path), ".yaml"), c.owner, own)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		return text, nil
	}, components...)
}

// Pod returns a component.
func (c Plane) Pod(component string) Pod { return c.pods[component] }

// DataDir returns where etcd keeps its data on the host; "" = nowhere.
func (c Plane) DataDir() string { return c.pods[etcd].DataDir() }

// Port returns that of the API.
func (c Plane) Port() int {
	if port, err := strconv.ParseUint(c.pods[apiServer].Flag("secure-port"), 10, 16); err == nil {
		return int(port)
	}
	return 6443
}

// Neutral returns the control plane as it is on every board, for comparisons.
func (c Plane) Neutral() (Plane, error) {
	nowhere := netip.IPv4Unspecified()
	if c.owner.Address.Is6() {
		nowhere = netip.IPv6Unspecified()
	}
	return c.On(Board{"board", nowhere})
}

// Files returns the files of this host that the control plane reads.
func (c Plane) Files() (out []flags.File) {
	for _, component := range Components {
		p := c.pods[component]
		out = append(out, p.Flags.Files(p.OnHost)...)
		for _, m := range p.Mounts {
			if m.Type == "File" && !slices.ContainsFunc(p.Flags, func(f flags.Flag) bool { return flags.NamesOutputFile(f.Name) && f.Value == m.At }) {
				out = append(out, flags.File{Path: m.Host, Flag: flags.Flag{From: m.From}})
			}
		}
	}
	return out
}

// Flaw is a setting that another board could not take over, and what to do about it.
type Flaw struct{ What, Do string }

// Flaws lists what keeps the control plane from moving to another board. vip is invalid if there is none.
func (c Plane) Flaws(vip netip.Addr) (out []Flaw) {
	add := func(do, format string, args ...any) { out = append(out, Flaw{fmt.Sprintf(format, args...), do}) }
	if _, err := c.Neutral(); err != nil {
		add("correct the manifest on the master", "%v", err)
	}
	for _, component := range Components {
		p := c.pods[component]
		if len(p.args) > 0 && filepath.Base(p.args[0]) != component {
			add("on the master, let the manifest start the program itself", "%s starts %s through %s, so its settings cannot be read", Manifest(Dir, component), component, p.args[0])
		}
		for _, f := range p.Flags {
			if !slices.Contains(ownFlags, f.Name) || f.Name == "name" || f.Name == "etcd-servers-overrides" {
				continue
			}
			for _, host := range f.Hosts() {
				if !flags.ValidOnEveryHost(host) && host != c.owner.Address.String() && host != c.owner.Name && host != vip.String() {
					add("on the master, write "+c.owner.Address.String()+" there, which each host replaces by its own address", "%v names %s, which another host does not have", f, host)
				}
			}
		}
	}
	store := c.pods[etcd].Flags
	if f := store.Last("listen-client-urls"); !slices.ContainsFunc(strings.Split(f.Value, ","), func(u string) bool {
		return slices.Contains([]string{EtcdURL, "https://localhost:2379", "https://0.0.0.0:2379", "https://[::]:2379"}, u)
	}) {
		add("on the master, add "+EtcdURL+" to it", "relevo replicates from etcd at %s, and etcd has %v", EtcdURL, f)
	}
	if f := c.pods[apiServer].Flags.Last("etcd-servers"); strings.Contains(f.Value, ",") || !strings.HasSuffix(strings.TrimSuffix(f.Value, "/"), ":2379") {
		add("relevo works with the one etcd that kubeadm makes", "the API server has %v, and relevo replicates the etcd at %s", f, EtcdURL)
	}
	if c.DataDir() == "" {
		add("on the master, mount a hostPath there", "etcd keeps its data in no folder of the host: %v", store.Last("data-dir"))
	}
	return out
}

// DataFrom tells where the manifest of etcd names the directory of its data.
func (c Plane) DataFrom() string { return c.pods[etcd].mountOf(c.pods[etcd].Flag("data-dir")).From }

// Strays lists the files beside the four manifests from which the kubelet would run a part of a control plane. It
// reads every file whose name has no dot in front, also etcd.yaml.bak.
func Strays(dir string) (paths []string) {
	folder := filepath.Join(dir, "manifests")
	all, _ := os.ReadDir(folder) // the kubelet cannot read it either
	for _, e := range all {
		component, isYAML := strings.CutSuffix(e.Name(), ".yaml")
		if strings.HasPrefix(e.Name(), ".") || isYAML && slices.Contains(Components, component) || !e.Type().IsRegular() && e.Type() != fs.ModeSymlink {
			continue
		}
		path := filepath.Join(folder, e.Name())
		text, err := durable.ReadBounded(path, maxFile)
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

// Node holds what the kubelet of a host is told.
type Node struct {
	Manifests string // the directory of its static pods
	Runtime   string // the socket of the container runtime
}

// Containerd reports whether the runtime is containerd.
func (n Node) Containerd() bool { return strings.Contains(filepath.Base(n.Runtime), "containerd") }

// ReadNode reads the files that kubeadm and Debian's package write for the kubelet. root is / except in tests.
func ReadNode(root string) (Node, error) {
	n := Node{Manifests: filepath.Join(Dir, "manifests"), Runtime: "/run/containerd/containerd.sock"}
	var errs []error
	for _, name := range []string{"var/lib/kubelet/config.yaml", "var/lib/kubelet/instance-config.yaml", "var/lib/kubelet/kubeadm-flags.env", "etc/default/kubelet"} {
		text, err := durable.ReadBounded(filepath.Join(root, name), maxFile)
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, err)
			}
			continue
		}
		var told struct {
			Manifests string `yaml:"staticPodPath"`
			Runtime   string `yaml:"containerRuntimeEndpoint"`
		}
		if filepath.Ext(name) == ".yaml" {
			errs = append(errs, yaml.Unmarshal(text, &told))
		}
		for line := range strings.Lines(string(text)) {
			if variable, args, _ := strings.Cut(strings.TrimSpace(line), "="); strings.HasPrefix(variable, "KUBELET_") {
				l := flags.Parse(strings.Fields(strings.Trim(args, `"'`)), func(int) string { return name })
				told.Manifests, told.Runtime = l.Get("pod-manifest-path"), l.Get("container-runtime-endpoint")
			}
		}
		n = Node{filepath.Clean(cmp.Or(told.Manifests, n.Manifests)), strings.TrimPrefix(cmp.Or(told.Runtime, n.Runtime), "unix://")}
	}
	return n, errors.Join(errs...)
}
