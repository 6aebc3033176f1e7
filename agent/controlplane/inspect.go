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
	// Digest changes with the settings, and with the files that they name; "" = the host runs a relevo that
	// does not report it.
	Digest string `json:"digest,omitempty"`
	// Served is the SHA-256 of the certificate that the API presents, in hex; "" = unknown.
	Served string `json:"served,omitempty"`
	// VIP is the virtual IP with the port of the API, or noVIP; "" = the host runs a relevo
	// that does not report it.
	VIP string `json:"vip,omitempty"`

	server *k3s.Settings // the settings of the k3s server on this host; nil = unknown
	idle   bool          // the settings are not known before this host is the master
	own    string        // changes with the settings that this host alone has
}

const noVIP = "none"

func (f Facts) version(program string) string {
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
		if v := f.version(name); v != "" {
			return v
		}
	}
	return ""
}

// Idle reports whether the facts are those of a standby that will take the master's settings.
func (f Facts) Idle() bool { return f.idle }

// K3s returns the settings of k3s that every server should have; nil = there is no k3s server here.
func (f Facts) K3s() map[string][]string {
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
	DataDir      string     // k3s's
	Datastore    string     // its file; "" = the file is not checked
	Identity     []string   // as the configuration has it
	// CanCopy reports whether a standby takes a file beyond that; nil = none.
	CanCopy func(path string) bool
	Root    string // "" except in tests
	// Own returns this host's address in the network of the VIP; nil = unknown.
	Own func() netip.Addr
	// Listeners returns the addresses at which programs listen on a port; nil = unknown.
	Listeners func(port uint16) []netip.Addr
	// Ask runs a program with --version; nil = the program itself runs.
	Ask func(ctx context.Context, path string) ([]byte, error)
	// Images runs a program that lists the images of containers; nil = the program itself runs.
	Images func(ctx context.Context, args []string) (string, error)
	// Try runs k3s with a command line that ends by itself; nil = the program itself runs.
	Try func(ctx context.Context, path string, args, env []string) (says string, err error)
}

// Inspector checks whether everything that a start would need is there, which versions there
// are, and whether the configuration fits.
type Inspector struct {
	cfg      InspectorConfig
	kind     Kind
	execs    atomic.Pointer[map[string]systemd.Exec] // of the last look
	ports    atomic.Pointer[[]uint16]                // of the last description
	versions versions
	refusals configTests
	images   images
}

// NewInspector returns an Inspector.
func NewInspector(cfg InspectorConfig) *Inspector {
	if cfg.Images == nil {
		cfg.Images = runImages
	}
	return &Inspector{cfg: cfg, kind: KindOf(cfg.Kind), versions: versions{run: cfg.Ask}, refusals: configTests{run: cfg.Try}, images: images{run: cfg.Images}}
}

// Look inspects the control plane. It takes some milliseconds, and as long as a program needs
// to start if its file has changed.
func (i *Inspector) Look(ctx context.Context) (Facts, []Obstacle) {
	facts := Facts{Kind: string(i.cfg.Kind), VIP: noVIP}
	if i.cfg.VIP.IsValid() {
		facts.VIP = netip.AddrPortFrom(i.cfg.VIP, uint16(i.cfg.Port)).String()
	}
	var found []Obstacle
	execs := map[string]systemd.Exec{}
	listeners := i.listeners() // before the states, or a unit that has just started would count as another program
	stopped := true
	for _, u := range slices.Concat(i.cfg.Units, i.cfg.StandbyUnits) {
		standby := !slices.Contains(i.cfg.Units, u)
		s, err := i.cfg.Systemd.State(ctx, u)
		if !standby && s.Active != "inactive" && s.Active != "failed" {
			stopped = false
		}
		switch {
		case err != nil:
			found = append(found, Obstacle{What: err.Error(), Do: "see whether systemd works: systemctl status"})
			continue
		case s.Load == loadNotFound && standby && i.kind.Traits().OneProgram:
			found = append(found, Obstacle{Gone: true, What: "there is no unit " + u + ": while another host is the master, this host is no node of the cluster", Do: "install k3s's agent beside its server with `sudo relevo deploy k3s`, or write `standby_units: []` under candidate.control_plane if you want that"})
			continue
		}
		if gone := UnitGone(u, s, i.adviseInstall()); gone != nil {
			gone.Blocks = !standby
			found = append(found, *gone)
			continue
		}
		if s.Load != "loaded" {
			found = append(found, Obstacle{Blocks: !standby, What: fmt.Sprintf("the unit %s is %s", u, s.Load), Do: i.adviseInstall()})
			continue
		}
		e := s.Exec
		if e.Path == "" {
			continue
		}
		execs[u] = e
		if !standby {
			found = append(found, i.checkUnit(u, e)...)
		}
		p, err := i.versions.of(ctx, e.Path)
		if err != nil && ctx.Err() == nil {
			found = append(found, Obstacle{Blocks: !standby, What: fmt.Sprintf("%s cannot start: %v", u, err), Do: "install the same version as on the master"})
		}
		if losesObjects(p) {
			found = append(found, Obstacle{What: "kine " + p.Version + " acknowledges new objects that a full or failing card does not take: they are lost",
				Do: "install another version of kine, on the standbys first: v0.17.3 to v0.17.5 have this mistake"})
		}
		if !standby && !slices.ContainsFunc(facts.Programs, func(q Program) bool { return q.Path == p.Path }) {
			facts.Programs = append(facts.Programs, p)
		}
	}
	if len(execs) > 0 {
		i.execs.Store(&execs)
	}
	d := i.describe(execs)
	found = slices.Concat(found, i.kind.inspect(ctx, i, execs, &facts), d.flaws, i.checkKeepalived(ctx))
	if stopped && (facts.idle || !i.kind.Traits().Pods) { // the kubelet runs manifests without relevo's unit, too
		found = append(found, i.checkPortFree(listeners, d.bind)...)
	}
	i.share(d, &facts)
	return facts, found
}

// commands returns what the units run, as of the last look.
func (i *Inspector) commands(ctx context.Context) map[string]systemd.Exec {
	if known := i.execs.Load(); known != nil {
		return *known
	}
	execs := map[string]systemd.Exec{}
	for _, u := range i.cfg.Units {
		if s, err := i.cfg.Systemd.State(ctx, u); err == nil && s.Exec.Path != "" {
			execs[u] = s.Exec
		}
	}
	return execs
}

// Flaws lists the settings that keep the control plane of this host from moving to another.
func (i *Inspector) Flaws(ctx context.Context) []Obstacle {
	return append(i.describe(i.commands(ctx)).flaws, i.checkKeepalived(ctx)...)
}

// More lists the files and directories that the control plane reads beyond the identity, and that standbys copy.
func (i *Inspector) More() []string {
	copied, _ := i.sorted(i.describeNow())
	return copied
}

// Named lists the files that the settings of the control plane name.
func (i *Inspector) Named() (paths []string) {
	for _, file := range i.describeNow().reads {
		paths = append(paths, file.Path)
	}
	return paths
}

// APIPorts returns the ports on which the API answers, as far as the settings of the control plane name them.
func (i *Inspector) APIPorts() []uint16 { return i.describeNow().ports }

// LastAPIPorts returns these ports as they were last read. It never waits for the disk.
func (i *Inspector) LastAPIPorts() []uint16 {
	if ports := i.ports.Load(); ports != nil {
		return *ports
	}
	return nil
}

func (i *Inspector) describeNow() description {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second) // systemd is asked only before the first look
	defer cancel()
	return i.describe(i.commands(ctx))
}

func (i *Inspector) describe(execs map[string]systemd.Exec) description {
	d := i.kind.describe(i, execs)
	if ports := d.ports; len(ports) > 0 { // settings that cannot be read now do not change what runs
		i.ports.Store(&ports)
	}
	return d
}

// MakeOwn fits the settings of the control plane to this host as it is now. own is its address in its network, and
// has reports whether it has an address.
func (i *Inspector) MakeOwn(ctx context.Context, own netip.Prefix, has func(netip.Addr) bool) error {
	return i.kind.makeOwn(ctx, i, own, has)
}

// Copied tells what keeps this host from working with the master's files, which kept reads by path.
func (i *Inspector) Copied(ctx context.Context, kept func(path string) ([]byte, error)) []Obstacle {
	return i.kind.copied(ctx, i, kept)
}

// losesObjects reports whether a program is a kine that acknowledges what SQLite has refused.
func losesObjects(p Program) bool {
	return p.Name == "kine" && slices.Contains([]string{"v0.17.3", "v0.17.4", "v0.17.5"}, p.Version)
}

// adviseVIP tells how a standby gets the virtual IP of the master.
func adviseVIP(own, master string) string {
	here, err1 := netip.ParseAddrPort(own)
	there, err2 := netip.ParseAddrPort(master)
	const then = ", then `sudo systemctl restart relevo`"
	switch {
	case err1 != nil || err2 != nil:
		return "write the same section `vip:` under candidate into relevo.yaml on all candidates" + then
	case here.Addr() != there.Addr():
		return fmt.Sprintf("`sudo relevo vip set %s` gives all hosts that of the master", there.Addr())
	}
	return fmt.Sprintf("on the standby, change `port:` under candidate.vip in /etc/relevo/relevo.yaml to %d%s", there.Port(), then)
}

// Compare finds what is different on this host and on the master, and would hurt in a failover.
func Compare(own, master Facts) []Obstacle {
	out := slices.Concat(Skew(own, master), settingDifferences(own, master), flagDifferences(own, master), fileDifferences(master))
	if own.VIP != "" && master.VIP != "" && own.VIP != master.VIP {
		out = append(out, Obstacle{What: fmt.Sprintf("the virtual IP is %s here and %s on the master: after a failover to this host clients would not find the API", own.VIP, k3s.Truncated(master.VIP)),
			Do: adviseVIP(own.VIP, k3s.Truncated(master.VIP))})
	}
	return out
}
