package steps

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/deploy"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/spread"
	storagesteps "relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/avahi/lan"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/health/storage"
	"relevo.dev/relevo/systemd"
)

// others has a directory of each Kubernetes that package detect does not know.
var others = [][2]string{{"/var/lib/rancher/rke2", "RKE2"}, {"/var/lib/k0s", "k0s"}, {"/var/snap/microk8s", "MicroK8s"}}

func (t *task) facts(ctx context.Context) (f plan.Facts, err error) {
	if f.Marker, err = deploy.ReadMarker(t.Config.DataDir); err != nil {
		return f, err
	}
	if stored := release.Versions(release.Store(t.Config.DataDir)); len(stored) > 0 {
		f.Stored = release.Version(stored[len(stored)-1])
	}
	t.Describe(ctx, &f)
	err = t.describeHost(&f)
	return f, err
}

func (t *task) describeHost(f *plan.Facts) error {
	files, err := config.WithDropIns(config.File{}, t.Root+config.DefaultPath)
	if err != nil {
		return err
	}
	f.DropIns = files.InDropIns(plan.EditedKeys...)
	f.Machine = health.Machine()
	f.Boot = t.BootID()
	f.Free = release.Free(f.DataDir)
	f.Cgroup = memoryCgroupState("/")
	memory, err := health.MemoryTotal("/")
	if err != nil {
		return err
	}
	f.Memory = memory
	for _, dir := range []string{f.DataDir, binDir, host.UnitDir, t.Config.DataDir} {
		if kind, _ := storage.InMemory("/", dir); kind != "" {
			f.Volatile = fmt.Sprintf("%s lies in memory (%s), and would be gone after a boot", dir, kind)
		} else if errors.Is(unix.Access(cmp.Or(storage.Under(dir).Point, "/"), unix.W_OK), unix.EROFS) {
			f.Volatile = dir + " is read-only: `" + detect.Remount(dir) + "` changes that"
		}
	}
	if program, err := os.Stat("/proc/self/exe"); err == nil { // the package gives it the time of its source
		f.Early = time.Until(program.ModTime()) > 24*time.Hour
	}
	f.UDPPorts = listeningPorts("udp", step.ReadText("/proc/net/udp")+step.ReadText("/proc/net/udp6"))
	tcp := listeningPorts("tcp", step.ReadText("/proc/net/tcp")+step.ReadText("/proc/net/tcp6"))
	f.Ports = slices.DeleteFunc(slices.Sorted(slices.Values(plan.Ports)), func(port int) bool {
		if port == plan.DefaultVXLANPort {
			return !slices.Contains(f.UDPPorts, port)
		}
		return !slices.Contains(tcp, port)
	})
	links, err := lan.Look()
	if err != nil {
		return err
	}
	n, err := host.SurveyNetwork(t.Config.Interface)
	for _, x := range append([]detect.Network{n}, n.Beside...) {
		f.Networks = append(f.Networks, x.Own)
	}
	f.Routes = privateRoutes()
	f.Route = len(links.Defaults) > 0
	f.Wireless = strings.HasPrefix(n.Interface, "wl")
	return err
}

func listeningPorts(protocol, table string) (ports []int) {
	for line := range strings.Lines(table) {
		f := strings.Fields(line)
		if len(f) < 4 || protocol == "tcp" && f[3] != "0A" {
			continue
		}
		_, local, _ := strings.Cut(f[1], ":")
		if port, err := strconv.ParseUint(local, 16, 16); err == nil {
			ports = append(ports, int(port))
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// vxlanPort returns the port that a server tells its agents. Without one it reads the files that a new unit would.
func vxlanPort(root string, server *k3s.Settings) int {
	if server == nil {
		// The other facts tell of unreadable settings.
		server, _ = k3s.Read(root, systemd.Exec{Args: []string{k3s.Server}, EnvironmentFiles: []string{"/etc/default/k3s", "/etc/sysconfig/k3s"}})
	}
	port, _ := strconv.Atoi(server.Get("K3S_FLANNEL_VXLAN_PORT"))
	return port
}

// Settings returns those of a host's server and agent. Without a unit they are what a new one would read: people write
// config.yaml before they install k3s.
func Settings(found detect.Found) (*k3s.Settings, error) {
	if s := cmp.Or(found.Server, found.Agent); s != nil {
		return s, nil
	}
	return k3s.Read("/", systemd.Exec{Path: defaultBinary, Args: []string{k3s.Server}})
}

// BinaryPath returns the k3s that the units of this host run, or would.
func (k K3s) BinaryPath(ctx context.Context, found detect.Found) string {
	for _, unit := range append(slices.Clone(found.Units), found.Standby) {
		if e, _ := k.Systemd.Exec(ctx, unit); filepath.Base(e.Path) == "k3s" {
			return e.Path
		}
	}
	return defaultBinary
}

// VersionOf runs a k3s, which also shows that it fits this processor. k3s begins its answer with the name of its file.
func (k K3s) VersionOf(ctx context.Context, path string) (string, error) {
	out, err := k.Run(ctx, path, "--version")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(out) {
		if f := strings.Fields(line); len(f) > 2 && f[1] == "version" && (f[0] == filepath.Base(path) || strings.HasPrefix(f[0], "k3s")) {
			return f[2], nil
		}
	}
	return "", fmt.Errorf("`%s --version` prints no version of k3s, but %.80q", path, out)
}

// Describe fills in the facts about k3s.
func (k K3s) Describe(ctx context.Context, f *plan.Facts) {
	found := k.Detect(ctx)
	s, err := Settings(found)
	f.DataDir = s.Dir()
	f.Port = cmp.Or(found.Port, 6443)
	f.VXLANPort = vxlanPort("/", found.Server)
	f.Told = found.KnownAPIAddresses
	f.ServerUnit = found.Server != nil
	f.AgentUnit = found.Agent != nil
	f.Password = step.Exists("/etc/rancher/node/password")
	if c := k.Config.Candidate; c != nil {
		f.Candidate = true
		if c.VIP != nil {
			f.VIP = c.VIP.Address
			f.Port = c.VIP.Port
		}
	} else if port, err := strconv.Atoi(s.Get("https-listen-port")); err == nil && found.Agent == nil {
		f.Port = port
	}
	if datastore, _ := s.Datastore(); f.Marker.Half() && f.Marker.Brought && !step.Exists(datastore) {
		// A server that an earlier run has started, and that exits before it has made a cluster, is started again.
		found.Runs, found.Problem = false, ""
	}
	f.Other = k.unsupportedKubernetes(found, err)
	if f.Other != "" {
		return
	}
	if path := k.BinaryPath(ctx, found); step.Exists(path) {
		if f.Version, err = k.VersionOf(ctx, path); err != nil {
			f.Other = "a k3s that does not run (" + err.Error() + ")"
		}
	}
	node := cmp.Or(found.Agent, s)
	hostname, _ := os.Hostname()
	f.Name = strings.ToLower(node.Get("node-name"))
	if f.Name == "" {
		f.Name = strings.ToLower(hostname)
		if found.Kind == detect.Nothing || f.Marker.Half() && f.Marker.Brought {
			f.Name = k.Config.Node // which is unique, as the host name of a Pi seldom is
		}
	}
	if at, err := url.Parse(node.Get("server")); err == nil {
		f.Joins = at.Hostname()
	}
	f.Server = found.Runs || step.Exists(filepath.Join(f.DataDir, "server", "db"))
	f.CA = digestOfCA(filepath.Join(f.DataDir, "agent", "server-ca.crt"))
	if f.Server {
		f.CA = cmp.Or(digestOfCA(filepath.Join(f.DataDir, "server", "tls", "server-ca.crt")), f.CA)
	}
	f.NoServer = whyNoServer(s)
	if found.Server == nil {
		f.Settings = slices.Sorted(maps.Keys(s.Shared()))
	}
	f.Volumes = localPathVolumes(cmp.Or(s.Get("default-local-storage-path"), filepath.Join(f.DataDir, "storage")), f.DataDir)
	f.Pods, f.Services = clusterNetworks(s)
	f.Apps = storagesteps.Kept(storagesteps.Root)
	if found.Runs {
		f.API, _ = queryAPI(ctx, f.DataDir, f.Port) // the steps wait for one that does not answer yet
	}
}

// unsupportedKubernetes describes a Kubernetes here that no deployment can work with; "" = there is none.
func (k K3s) unsupportedKubernetes(found detect.Found, unreadable error) string {
	for _, o := range others {
		if step.Exists(o[0]) {
			return o[1]
		}
	}
	switch c := k.Config.Candidate; {
	case unreadable != nil:
		return "settings of k3s that cannot be read (" + strings.ReplaceAll(unreadable.Error(), "\n", "; ") + ")"
	case found.Kind != detect.Nothing && found.Server == nil && found.Agent == nil:
		return found.What
	case c != nil && c.ControlPlane.Kind != config.KindK3s:
		return "a control plane of the kind " + string(c.ControlPlane.Kind)
	case found.Kind == detect.K3sServer && found.Problem != "":
		return found.What + " (" + found.Problem + ")"
	}
	return ""
}

func whyNoServer(s *k3s.Settings) string {
	_, elsewhere := s.Datastore()
	etcd, _ := s.On("cluster-init")
	for flag, set := range map[string]bool{"datastore-endpoint": elsewhere != "", "cluster-init": etcd, "bind-address": s.Get("bind-address") != "" && s.Get("bind-address") != "0.0.0.0"} {
		if set {
			return fmt.Sprintf("its k3s has %s (%s), with which no standby could follow a server: remove that", flag, s.From(flag))
		}
	}
	return ""
}

func digestOfCA(path string) string {
	block, _ := pem.Decode([]byte(step.ReadText(path)))
	if block == nil {
		return ""
	}
	sum := sha256.Sum256(block.Bytes)
	return hex.EncodeToString(sum[:16])
}

// localPathVolumes lists the volumes of local-path that would go with the data directory.
func localPathVolumes(dir, dataDir string) (out []string) {
	const most = 40
	entries, _ := os.ReadDir(dir)
	if !strings.HasPrefix(dir, dataDir+"/") {
		return nil
	}
	// The link of a protected volume leads out of it.
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.Type() == os.ModeSymlink })
	for _, e := range entries[:min(len(entries), most)] {
		out = append(out, filepath.Join(dir, e.Name()))
	}
	if len(entries) > most {
		out = append(out, fmt.Sprintf("in each of %d more folders there", len(entries)-most))
	}
	return out
}

// openAPI returns a client for the server on this host.
func openAPI(dataDir string, port int) (*kube.Client, error) {
	tls := filepath.Join(dataDir, "server", "tls")
	return kube.New(kube.Config{URL: "https://127.0.0.1:" + strconv.Itoa(port), CAFile: tls + "/server-ca.crt", ClientCertFile: tls + "/client-admin.crt", ClientKeyFile: tls + "/client-admin.key"})
}

func queryAPI(ctx context.Context, dataDir string, port int) (*plan.APIFacts, error) {
	c, err := openAPI(dataDir, port)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	f := plan.APIFacts{SharesToken: storedAgentToken(dataDir) == ""}
	nodes, err := c.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		f.Nodes = append(f.Nodes, n.Name)
	}
	f.Advertised, err = c.Advertised(ctx)
	if err != nil {
		return nil, err
	}
	state, err := spread.Read(ctx, c)
	if err != nil {
		return nil, err
	}
	f.Spread = plan.SpreadFacts{Chosen: state.Chosen, On: state.On, Exceptions: state.Exceptions()}
	return &f, nil
}

// freeAddress returns the virtual IP: the wanted one if nobody has it, or else one that is free.
func (t *task) freeAddress(ctx context.Context) (none netip.Prefix, err error) {
	n, err := host.SurveyNetwork(t.Config.Interface)
	if err != nil {
		return none, err
	}
	s, err := t.Agent.Status(ctx)
	if err != nil {
		return none, err
	}
	owner := func(ctx context.Context, a netip.Addr) (string, error) {
		for _, near := range s.Neighbours { // one without a master does not answer for its address
			if near.VIP == a.String() {
				return "the cluster " + near.Cluster, nil
			}
		}
		at, _ := n.Of(a)
		return host.WhoHas(ctx, at.Interface, a)
	}
	vip, err := chooseVIP(ctx, n, t.Wanted, owner)
	if err != nil {
		return none, fmt.Errorf("%w; choose an unused address with --vip", err)
	}
	return vip, nil
}

func chooseVIP(ctx context.Context, n detect.Network, wanted string, owner func(context.Context, netip.Addr) (string, error)) (none netip.Prefix, err error) {
	withPrefix := func(a netip.Addr) netip.Prefix {
		subnet, _ := n.Of(a)
		return netip.PrefixFrom(a, subnet.Own.Bits())
	}
	if wanted == "" {
		a, err := n.Free(ctx, owner)
		return withPrefix(a), err
	}
	a, err := netip.ParseAddr(wanted)
	if err != nil {
		return none, err
	}
	if vip, adopted := n.SecondaryAddress(a); adopted {
		return vip, nil
	}
	if why := n.WhyNotVIP(a); why != "" {
		return none, fmt.Errorf("%s cannot be the virtual IP: %s", a, why)
	}
	who, err := owner(ctx, a)
	if err != nil {
		return none, err
	}
	if who != "" {
		return none, fmt.Errorf("%s cannot be the virtual IP: %s has it", a, who)
	}
	return withPrefix(a), nil
}
