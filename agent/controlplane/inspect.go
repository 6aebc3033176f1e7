package controlplane

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

// Obstacle is a problem that would hurt if this host had to take over.
type Obstacle struct {
	// Blocks means that a takeover would fail or do harm. The host is not ready while the
	// problem lasts.
	Blocks bool   `json:"blocks,omitempty"`
	What   string `json:"what"`
	Do     string `json:"do,omitempty"`
	// Gone means that a part of the control plane was removed or masked.
	Gone bool `json:"gone,omitempty"`
}

// Facts describes the control plane of a candidate to the other hosts.
type Facts struct {
	Kind     string    `json:"kind"`
	Programs []Program `json:"programs,omitempty"`
	// Running is the version of the API server that runs here now; "" = none runs, or the
	// version is unknown.
	Running string `json:"running,omitempty"`
	// Settings holds the settings that must be the same on every master.
	Settings map[string]string `json:"settings,omitempty"`
	// Files lists what the control plane reads and standbys do not copy.
	Files []File `json:"files,omitempty"`
	// Digest changes with the settings, and with the files that they name. It is "" if the settings cannot be read,
	// and in the master's facts as an older release stored them on a standby.
	Digest string `json:"digest,omitempty"`
	// Served is the SHA-256 of the certificate that the API presents, in hex; "" = unknown.
	Served string `json:"served,omitempty"`
	// VIP is the virtual IP with the port of the API, or noVIP. It is "" in the master's facts as an older release
	// stored them on a standby.
	VIP string `json:"vip,omitempty"`

	server         *k3s.Settings // the settings of the k3s server on this host; nil = unknown
	kubeadmStandby bool          // a kubeadm standby, which has no settings before it is the master
	localDigest    string        // a digest of the settings that only this host has
}

// noVIP is the value of Facts.VIP on a host without a virtual IP.
const noVIP = "none"

// programVersion returns the version of a program of the control plane; "" = it is absent, or its version is unknown.
func (f Facts) programVersion(program string) string {
	for _, p := range f.Programs {
		if p.Name == program {
			return p.Version
		}
	}
	return ""
}

// Version returns the version to show to people: that of k3s, or of the API server.
func (f Facts) Version() string {
	for _, name := range []string{"k3s", "kube-apiserver"} {
		if v := f.programVersion(name); v != "" {
			return v
		}
	}
	return ""
}

// Idle reports whether the facts are those of a kubeadm standby. Such a host has no settings or version of its own,
// since it takes the master's manifests when it takes over.
func (f Facts) Idle() bool { return f.kubeadmStandby }

// SharedK3sSettings returns the settings of k3s that every server should have; nil = there is no k3s server here.
func (f Facts) SharedK3sSettings() map[string][]string {
	if f.server == nil {
		return nil
	}
	return f.server.Shared()
}

// UnitReader is the part of systemd that an [Inspector] reads.
type UnitReader interface {
	State(ctx context.Context, unit string) (systemd.State, error)
}

// InspectorConfig describes what the control plane should look like.
type InspectorConfig struct {
	Kind         config.Kind
	Units        []string
	StandbyUnits []string
	Systemd      UnitReader
	VIP          netip.Addr // invalid = none
	Port         int        // of the API
	DataDir      string     // the data directory of k3s
	Datastore    string     // the path of the datastore; "" = it is not checked
	Identity     []string   // the files and directories of the identity, as relevo.yaml lists them
	// CanCopy reports whether a standby may copy a file outside the identity; nil = it copies none.
	CanCopy func(path string) bool
	Root    string // "" except in tests
	// Own returns this host's address in the network of the VIP; nil = unknown.
	Own func() netip.Addr
	// Listeners returns the addresses at which programs listen on a port; nil = unknown.
	Listeners func(port uint16) []netip.Addr
	// RunVersion runs a program with --version. Only tests set it; nil = the real program is run.
	RunVersion func(ctx context.Context, path string) ([]byte, error)
	// RunImageList runs a command that lists container images. Only tests set it; nil = the real program is run.
	RunImageList func(ctx context.Context, args []string) (string, error)
	// RunK3s runs k3s with --help or --version. Only tests set it; nil = the real program is run.
	RunK3s func(ctx context.Context, path string, args, env []string) (output string, err error)
}

// Inspector checks whether everything that a start would need is there, which versions there
// are, and whether the configuration fits.
type Inspector struct {
	cfg         InspectorConfig
	kind        Kind
	execs       atomic.Pointer[map[string]systemd.Exec] // what each unit ran at the last inspection
	ports       atomic.Pointer[[]uint16]                // the ports of the API when the settings were last read
	versions    versionCache
	configTests configTests
	images      imageCache
}

// NewInspector returns an Inspector.
func NewInspector(cfg InspectorConfig) *Inspector {
	if cfg.RunImageList == nil {
		cfg.RunImageList = runImageList
	}
	return &Inspector{
		cfg:         cfg,
		kind:        KindOf(cfg.Kind),
		versions:    versionCache{run: cfg.RunVersion},
		configTests: configTests{run: cfg.RunK3s},
		images:      imageCache{run: cfg.RunImageList},
	}
}

// Look inspects the units, programs and settings of the control plane on this host. It returns the facts for other
// hosts, and what would hurt in a takeover. It takes a few milliseconds, unless a program's file has changed: the
// program is then run to learn its version.
func (i *Inspector) Look(ctx context.Context) (Facts, []Obstacle) {
	facts := Facts{Kind: string(i.cfg.Kind), VIP: noVIP}
	if i.cfg.VIP.IsValid() {
		facts.VIP = netip.AddrPortFrom(i.cfg.VIP, uint16(i.cfg.Port)).String()
	}
	var found []Obstacle
	execs := map[string]systemd.Exec{}
	listeners := i.listeners() // read first, or a unit that starts meanwhile would count as a foreign listener
	allStopped := true
	for _, unit := range slices.Concat(i.cfg.Units, i.cfg.StandbyUnits) {
		isStandbyUnit := !slices.Contains(i.cfg.Units, unit)
		state, err := i.cfg.Systemd.State(ctx, unit)
		if !isStandbyUnit && state.Active != "inactive" && state.Active != "failed" {
			allStopped = false
		}
		switch {
		case err != nil:
			found = append(found, Obstacle{What: err.Error(), Do: "see whether systemd works: systemctl status"})
			continue
		case state.Load == loadNotFound && isStandbyUnit && i.kind.Traits().OneProgram:
			found = append(found, Obstacle{Gone: true, What: "there is no unit " + unit + ": while another host is the master, this host is no node of the cluster", Do: "install k3s's agent beside its server with `sudo relevo deploy k3s`, or write `standby_units: []` under candidate.control_plane if you want that"})
			continue
		}
		if gone := UnitGone(unit, state, i.adviseInstall()); gone != nil {
			gone.Blocks = !isStandbyUnit
			found = append(found, *gone)
			continue
		}
		if state.Load != "loaded" {
			found = append(found, Obstacle{Blocks: !isStandbyUnit, What: fmt.Sprintf("the unit %s is %s", unit, state.Load), Do: i.adviseInstall()})
			continue
		}
		command := state.Exec
		if command.Path == "" {
			continue
		}
		execs[unit] = command
		if !isStandbyUnit {
			found = append(found, i.checkUnit(unit, command)...)
		}
		program, err := i.versions.program(ctx, command.Path)
		if err != nil && ctx.Err() == nil {
			found = append(found, Obstacle{Blocks: !isStandbyUnit, What: fmt.Sprintf("%s cannot start: %v", unit, err), Do: "install the same version as on the master"})
		}
		if isKineThatLosesWrites(program) {
			found = append(found, Obstacle{What: "kine " + program.Version + " acknowledges new objects that a full or failing card does not take: they are lost",
				Do: "install another version of kine, on the standbys first: v0.17.3 to v0.17.5 have this mistake"})
		}
		if !isStandbyUnit && !slices.ContainsFunc(facts.Programs, func(known Program) bool { return known.Path == program.Path }) {
			facts.Programs = append(facts.Programs, program)
		}
	}
	if len(execs) > 0 {
		i.execs.Store(&execs)
	}
	d := i.describe(execs)
	found = slices.Concat(found, i.kind.inspect(ctx, i, execs, &facts), d.flaws, i.checkKeepalived(ctx))
	// The kubelet runs static pods even while relevo's unit is stopped, and the listener is then the API itself.
	mayRunStaticPods := i.kind.Traits().Pods && !facts.kubeadmStandby
	if allStopped && !mayRunStaticPods {
		found = append(found, i.checkPortFree(listeners, d.bind)...)
	}
	i.addSharedSettings(d, &facts)
	return facts, found
}

// commands returns what each unit runs, by unit, as the last inspection found it. Before the first inspection it asks
// systemd.
func (i *Inspector) commands(ctx context.Context) map[string]systemd.Exec {
	if known := i.execs.Load(); known != nil {
		return *known
	}
	execs := map[string]systemd.Exec{}
	for _, unit := range i.cfg.Units {
		if state, err := i.cfg.Systemd.State(ctx, unit); err == nil && state.Exec.Path != "" {
			execs[unit] = state.Exec
		}
	}
	return execs
}

// Flaws lists the settings that would keep the control plane of this host from moving to another host, and a keepalived
// that also manages the virtual IP.
func (i *Inspector) Flaws(ctx context.Context) []Obstacle {
	return append(i.describe(i.commands(ctx)).flaws, i.checkKeepalived(ctx)...)
}

// ExtraCopiedPaths lists the files and directories outside the identity that the control plane reads and that standbys
// copy.
func (i *Inspector) ExtraCopiedPaths() []string {
	copied, _ := i.splitByCopying(i.describeNow())
	return copied
}

// ReferencedFiles lists the files that the settings of the control plane refer to, such as the audit policy.
func (i *Inspector) ReferencedFiles() (paths []string) {
	for _, file := range i.describeNow().files {
		paths = append(paths, file.Path)
	}
	return paths
}

// APIPorts returns the ports on which the API answers, as far as the settings of the control plane name them.
func (i *Inspector) APIPorts() []uint16 { return i.describeNow().ports }

// LastAPIPorts returns the result of [Inspector.APIPorts] as of the last time that the settings were read. It never
// waits for the disk.
func (i *Inspector) LastAPIPorts() []uint16 {
	if ports := i.ports.Load(); ports != nil {
		return *ports
	}
	return nil
}

// describeNow reads the present settings of the control plane, for callers without a context.
func (i *Inspector) describeNow() description {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second) // systemd is asked only before the first inspection
	defer cancel()
	return i.describe(i.commands(ctx))
}

// describe reads the settings of the control plane, and remembers the ports of its API for LastAPIPorts.
func (i *Inspector) describe(execs map[string]systemd.Exec) description {
	d := i.kind.describe(i, execs)
	if ports := d.ports; len(ports) > 0 { // if the settings are unreadable now, the running API still has the old ports
		i.ports.Store(&ports)
	}
	return d
}

// AdaptToHost updates the settings of the control plane before a start, in case DHCP has given this host another
// address. own is the host's present address with its network, and hasAddress reports whether the host has a given
// address.
func (i *Inspector) AdaptToHost(ctx context.Context, own netip.Prefix, hasAddress func(netip.Addr) bool) error {
	return i.kind.adaptToHost(ctx, i, own, hasAddress)
}

// CheckMasterFiles returns what would keep this host from running the control plane with its copy of the master's
// files. readCopy reads a file of that copy by its path on the master.
func (i *Inspector) CheckMasterFiles(ctx context.Context, readCopy func(path string) ([]byte, error)) []Obstacle {
	return i.kind.checkMasterFiles(ctx, i, readCopy)
}

// isKineThatLosesWrites reports whether a program is a version of kine that acknowledges a new object although SQLite
// has refused to store it.
func isKineThatLosesWrites(p Program) bool {
	return p.Name == "kine" && slices.Contains([]string{"v0.17.3", "v0.17.4", "v0.17.5"}, p.Version)
}

// adviseVIP returns the advice for a standby whose virtual IP or port differs from the master's. Each argument is
// "address:port", or "none" for a host without a virtual IP.
func adviseVIP(own, master string) string {
	ownVIP, ownErr := netip.ParseAddrPort(own)
	masterVIP, masterErr := netip.ParseAddrPort(master)
	const thenRestart = ", then `sudo systemctl restart relevo`"
	switch {
	case ownErr != nil || masterErr != nil:
		return "write the same section `vip:` under candidate in the configuration (`sudo relevo config show` names the files) on all candidates" + thenRestart
	case ownVIP.Addr() != masterVIP.Addr():
		return fmt.Sprintf("`sudo relevo vip set %s` gives all hosts that of the master; if a drop-in has the address, correct it there%s", masterVIP.Addr(), thenRestart)
	}
	return fmt.Sprintf("on the standby, write `port: %d` under candidate.vip in the configuration (`sudo relevo config show` names the files)%s", masterVIP.Port(), thenRestart)
}

// Compare returns the differences between this host and the master that would hurt in a failover: in versions,
// settings, files and the virtual IP.
func Compare(own, master Facts) []Obstacle {
	out := slices.Concat(Skew(own, master), settingDifferences(own, master), flagDifferences(own, master), fileDifferences(master))
	if own.VIP != "" && master.VIP != "" && own.VIP != master.VIP {
		out = append(out, Obstacle{What: fmt.Sprintf("the virtual IP is %s here and %s on the master: after a failover to this host clients would not find the API", own.VIP, k3s.Truncated(master.VIP)),
			Do: adviseVIP(own.VIP, k3s.Truncated(master.VIP))})
	}
	return out
}
