package kubeadm

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/util/durable"
)

// maxFileSize limits a manifest or kubeconfig, in bytes. kubeadm's have some 4 KiB.
const maxFileSize = 1 << 20

// Pod is what relevo reads in the manifest of a component.
type Pod struct {
	Image    string
	Flags    flags.List // for etcd, including those from its ETCD_* variables
	Mounts   []Mount
	args     []string  // the command with its arguments
	env      []string  // NAME=value
	hostRefs []hostRef // the values that may hold the name or the address of the host
}

// Mount is a file or directory of the host that a container sees.
type Mount struct {
	At, Host string // the path in the container, and on the host
	Type     string // Kubernetes' name for what the kubelet expects there, such as Directory
	From     string // the file and line of Host
}

// hostRef is a value in a manifest that may name the host. flag is the flag that it belongs to; "" = it is the host of
// a probe, or one of kubeadm's annotations.
type hostRef struct {
	node *yaml.Node
	flag string
}

// Read reads the manifest of a component, also if it is hidden from the kubelet by a leading dot, as on a standby. The
// error is fs.ErrNotExist if there is none.
func Read(dir, component string) (Pod, error) {
	path, text, err := readManifest(dir, component)
	if err != nil {
		return Pod{}, err
	}
	p, err := Parse(text, component)
	if err != nil {
		return Pod{}, fmt.Errorf("%s: %w", path, err)
	}
	return p, nil
}

// readManifest returns the path and the text of a component's manifest. It prefers the one that the kubelet sees to the
// one that is hidden by a leading dot: if both exist, a person or kubeadm has just written the visible one.
func readManifest(dir, component string) (path string, text []byte, err error) {
	path = Manifest(dir, component)
	text, err = durable.ReadBounded(path, maxFileSize)
	if errors.Is(err, fs.ErrNotExist) {
		path = Hidden(path)
		text, err = durable.ReadBounded(path, maxFileSize)
	}
	return path, text, err
}

type container struct {
	Name, Image   string
	Command, Args []yaml.Node
	Env           []struct {
		Name  string
		Value yaml.Node
	}
	VolumeMounts []struct {
		Name      string
		MountPath string `yaml:"mountPath"`
		SubPath   string `yaml:"subPath"`
	} `yaml:"volumeMounts"`
	Liveness  probe `yaml:"livenessProbe"`
	Readiness probe `yaml:"readinessProbe"`
	Startup   probe `yaml:"startupProbe"`
}

type probe struct {
	HTTPGet   struct{ Host yaml.Node } `yaml:"httpGet"`
	TCPSocket struct{ Host yaml.Node } `yaml:"tcpSocket"`
}

type manifest struct {
	Metadata struct{ Annotations map[string]yaml.Node }
	Spec     struct {
		HostNetwork bool `yaml:"hostNetwork"`
		Containers  []container
		Volumes     []struct {
			Name     string
			HostPath struct {
				Path yaml.Node
				Type string
			} `yaml:"hostPath"`
		}
	}
}

// program returns the name of the program that a container runs.
func (c *container) program() string {
	if len(c.Command) == 0 {
		return c.Name
	}
	return filepath.Base(resolveAlias(&c.Command[0]).Value)
}

// resolveAlias returns the node that a YAML alias refers to, and any other node as it is.
func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Alias != nil {
		return n.Alias
	}
	return n
}

// Parse reads the manifest of a component.
func Parse(text []byte, component string) (Pod, error) {
	var file manifest
	if err := yaml.Unmarshal(text, &file); err != nil {
		if typeErr, ok := errors.AsType[*yaml.TypeError](err); ok { // its full text names relevo's Go types, on several lines
			what, _, _ := strings.Cut(typeErr.Errors[0], " into ")
			err = errors.New(what)
		}
		return Pod{}, fmt.Errorf("it is no manifest: %w", err)
	}
	for _, c := range file.Spec.Containers {
		if c.Name == component || c.program() == component {
			return file.pod(&c, component), nil
		}
	}
	return Pod{}, fmt.Errorf("it has no container %s", component)
}

// pod collects what relevo needs from the container of a component: its command line, flags and mounts, and the values
// that may name the host.
func (m *manifest) pod(c *container, component string) Pod {
	p := Pod{Image: c.Image}
	fileAndLine := func(n *yaml.Node) string { return fmt.Sprintf("%s line %d", Manifest(Dir, component), n.Line) }
	for i := range c.Env {
		name := c.Env[i].Name
		value := resolveAlias(&c.Env[i].Value)
		p.env = append(p.env, name+"="+value.Value)
		if flag := flags.FromEtcdVariable(name); flag != "" && component == etcd {
			p.Flags = append(p.Flags, flags.Flag{Name: flag, Value: value.Value, From: fileAndLine(value)})
			p.hostRefs = append(p.hostRefs, hostRef{value, flag})
		}
	}
	args := slices.Concat(c.Command, c.Args)
	for i := range args {
		p.args = append(p.args, resolveAlias(&args[i]).Value)
	}
	for _, f := range flags.Parse(p.args, func(i int) string { return fileAndLine(&args[i]) }) {
		p.Flags = append(p.Flags, f)
		p.hostRefs = append(p.hostRefs, hostRef{resolveAlias(&args[f.At]), f.Name})
	}
	p.hostRefs = slices.DeleteFunc(p.hostRefs, func(ref hostRef) bool { return !slices.Contains(hostFlags, ref.flag) })
	for _, probe := range []*probe{&c.Liveness, &c.Readiness, &c.Startup} {
		p.hostRefs = append(p.hostRefs, hostRef{node: resolveAlias(&probe.HTTPGet.Host)}, hostRef{node: resolveAlias(&probe.TCPSocket.Host)})
	}
	for key, value := range m.Metadata.Annotations {
		if strings.HasPrefix(key, "kubeadm.kubernetes.io/") {
			p.hostRefs = append(p.hostRefs, hostRef{node: resolveAlias(&value)})
		}
	}
	for _, mount := range c.VolumeMounts {
		for _, volume := range m.Spec.Volumes {
			if path := resolveAlias(&volume.HostPath.Path); volume.Name == mount.Name && path.Value != "" {
				p.Mounts = append(p.Mounts, Mount{
					At:   filepath.Clean(mount.MountPath),
					Host: filepath.Join(path.Value, mount.SubPath),
					Type: volume.HostPath.Type,
					From: fileAndLine(path),
				})
			}
		}
	}
	return p
}

// Flag returns the value of a flag; "" = it is not given.
func (p Pod) Flag(name string) string { return p.Flags.Get(name) }

// mountOf returns the innermost mount that contains a path of the container; its Host is "" if there is none.
func (p Pod) mountOf(path string) (best Mount) {
	for _, m := range p.Mounts {
		if rel, err := filepath.Rel(m.At, path); err == nil && filepath.IsLocal(rel) && len(m.At) >= len(best.At) {
			best = m
		}
	}
	return best
}

// OnHost returns where a path of the container is on the host; "" = it exists only in the container.
func (p Pod) OnHost(path string) string {
	m := p.mountOf(path)
	if m.Host == "" {
		return ""
	}
	rel, _ := filepath.Rel(m.At, path)
	return filepath.Join(m.Host, rel)
}

// DataDir returns where etcd keeps its data on the host; "" = nowhere.
func (p Pod) DataDir() string { return p.OnHost(p.Flag("data-dir")) }

// Version returns the tag of the image; "" = it has none.
func (p Pod) Version() string {
	image, _, _ := strings.Cut(p.Image, "@")
	if i := strings.LastIndexByte(image, ':'); i > strings.LastIndexByte(image, '/') {
		return image[i+1:]
	}
	return ""
}

// Board identifies a master in kubeadm's files, by its name and its address.
type Board struct {
	Name    string // of its Node
	Address netip.Addr
}

// Owner returns the host for which the manifests in dir were made. It reads that from the manifest of etcd.
func Owner(dir string) (Board, error) {
	p, err := Read(dir, etcd)
	if err != nil {
		return Board{}, err
	}
	b, err := p.owner()
	if err != nil {
		return b, fmt.Errorf("%s: %w", filepath.Join(dir, "manifests", etcd+".yaml"), err)
	}
	return b, nil
}

// owner returns the host for which this manifest, which must be etcd's, was made.
func (p Pod) owner() (Board, error) {
	b := Board{Name: p.Flag("name")}
	if hosts := p.Flags.Last("initial-advertise-peer-urls").Hosts(); len(hosts) > 0 {
		b.Address, _ = netip.ParseAddr(hosts[0])
	}
	if !b.Address.IsValid() || b.Name == "" {
		return Board{}, errors.New("it does not tell whose it is: --name or --initial-advertise-peer-urls is missing or has no address")
	}
	return b, nil
}

// Command is the command line of a component on a host.
type Command struct {
	Image  string
	Args   []string // begins with the program's name, which the image resolves
	Env    []string
	Mounts []Mount
}

// Commands returns how etcd and the API server of a master would run on another host, whose name and address are own.
// read reads the master's files by path.
func Commands(read func(path string) ([]byte, error), own Board) ([]Command, error) {
	plane, err := ReadPlane(read, etcd, apiServer)
	if err == nil {
		plane, err = plane.ForHost(own)
	}
	if err != nil {
		return nil, err
	}
	var out []Command
	for _, component := range []string{etcd, apiServer} {
		p := plane.pods[component]
		if len(p.args) == 0 {
			return nil, fmt.Errorf("the manifest of %s: it has no command", component)
		}
		out = append(out, Command{Image: p.Image, Args: p.args, Env: p.env, Mounts: p.Mounts})
	}
	return out, nil
}
