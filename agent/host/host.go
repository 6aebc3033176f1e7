// Package host holds this machine as a candidate: the units of its control plane, its datastore and
// identity, the virtual IP, the local API, and the fences that stop it all. Every member, a candidate or
// not, also asks it for its address and for what tells one machine from another. It knows the machine and
// the configuration. It asks the cluster for the newest term, and for the master's datastore.
//
// It may start and stop units, move the datastore and claim the virtual IP, but decides none of that.
// The components above read its observations and call it to act.
package host

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/hotstandby"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/systemd"
)

// ErrNoCopy refuses a question about the copy on a host that keeps none.
var ErrNoCopy = errors.New("this host keeps no replica: ask a standby (`relevo status` lists them)")

// Config holds what a [Host] needs.
type Config struct {
	Config    *config.Config
	ClusterID string
	Node      string // relevo's name of this host
	Interface string // the network interface that the agent uses
	Clock     leasefile.Clock
	Cluster   *cluster.Directory
	Journal   *takeover.Journal
	Log       *slog.Logger
	// ReplicaJournal is where confirmed writes outlive the agent; "" = nowhere. [New] sets it.
	ReplicaJournal string
}

// Host joins the parts of a candidate. A member that is no candidate has none. [New] builds the real
// one; the demo and the tests bring their own parts.
type Host struct {
	ControlPlane ControlPlane
	Data         Data
	Address      Address // nil: no virtual IP
	Clients      Clients // nil: no virtual IP
	Gate         Gate    // nil: the API's answers cannot be held
	API          API
	Kubernetes   Kubernetes // nil: nothing is tidied up in Kubernetes
	Follower     Follower
	Inspector    inspector // nil: the control plane is not inspected
	Identity     *Identity // nil: the identity is not inspected
	Source       Source
	Copy         Copy      // nil: the copy is never compared
	Rehearser    rehearser // nil: no promotion is rehearsed
	Saver        Saver     // nil: this host gives and takes no backup
	LeaseFile    leaseStore
	KernelFence  KernelFence // nil: the kernel does not end the lease
	NodeGrace    NodeGrace   // nil: the Nodes get no new grace period after a silence
	LeaseWatch   LeaseWatch  // nil: only the agent itself stops the control plane
	Hot          Hot         // nil: the control plane does not run on a standby
	NotHot       string      // why, if the board is too small for it

	// Kept has the old databases. nil: no lost writes are reported.
	Kept KeptDatabases
	// Leaving is called before a switchover takes the virtual IP from this host; see hotstandby.Refuse. nil: nothing is to do.
	Leaving func(ctx context.Context) error
	// Refuse is [gate.Refuse]. nil: connections to lost pods time out.
	Refuse func(addresses []netip.Addr, period time.Duration) error
	// Restarting reports whether the agent that is being stopped starts again at once, as in an
	// upgrade. The control plane is left alone then. nil: it never does.
	Restarting func(ctx context.Context) bool
	// UngatedTerm returns the term that [NoteIfUngated] has recorded; 0 = none. nil: there never is one.
	UngatedTerm func() uint64
	// Inhibitors lists the programs that ask at the moment that this host is not restarted. nil: not known.
	Inhibitors func(ctx context.Context) ([]string, error)
	// Shutdowns holds back a shutdown or restart of the host, as long as logind allows, until before has
	// returned. It calls tell with that limit when logind has agreed. It returns when ctx ends or logind
	// is gone. nil: no shutdown is held back.
	Shutdowns func(ctx context.Context, tell func(patience time.Duration), before func(ctx context.Context)) error
	// UnitFiles lists what the units of the control plane consist of, for a host that will be a candidate,
	// too. nil: not known.
	UnitFiles func(ctx context.Context) []peer.UnitFiles
	// K3s returns the settings that a k3s server on such a host should have. nil: not known.
	K3s func(ctx context.Context) map[string][]string
	// RebuildTime is [Dataset.RebuildTime]. nil: the datastore opens at once.
	RebuildTime func() time.Duration
	// DrainPodLogs is [k3s.DrainPodLogs]. nil: the container runtime does not stop with the control plane.
	DrainPodLogs func()
	// Prepare runs once when the agent starts, before anything is decided.
	Prepare func(ctx context.Context) error
}

// shutdownReason stands in the list of `systemd-inhibit --list`.
const shutdownReason = "the mastership is given to a standby first, with all data"

// New makes the real Host, with systemd, kine, kube-apiserver and netlink.
func New(h Config) (*Host, error) {
	c := h.Config.Candidate
	kind := traits(c.ControlPlane)
	m := systemd.NewManager()
	inspector := NewInspector(c, m)
	h.ReplicaJournal = filepath.Join(filepath.Dir(leasefile.DefaultPath), "replica")
	source, follower, data := NewData(h, inspector.More)
	data.identity.Named = inspector.Named
	data.makeOwn = func(ctx context.Context) { makeOwn(ctx, h, inspector) }
	unitConfig := controlplane.Config{
		Units: c.ControlPlane.Units, StandbyUnits: c.ControlPlane.StandbyUnits, StandbyIfThere: kind.OneProgram, Manager: m, Exec: m.Exec,
		LeaseCommand: "/usr/bin/relevo lease held", LeaseFiles: []string{leasefile.DefaultPath}, DropInDir: "/etc/systemd/system", Log: h.Log,
	}
	if kind.OneProgram {
		unitConfig.EnvironmentFile = systemd.StartEnvironment
		unitConfig.Variables = func(ctx context.Context) string {
			if !data.rebuildCanWait(ctx) {
				return ""
			}
			return inspector.K3sWithoutVacuum(ctx)
		}
	}
	standby, notHot := newHotStandby(h, m, follower)
	if standby != nil {
		unitConfig.Hot, unitConfig.LeaseFiles = standby, append(unitConfig.LeaseFiles, hotstandby.MarkPath)
		data.dropCache = func(ctx context.Context) { standby.Hold(ctx, false) }
	}
	units := controlplane.New(unitConfig)
	api := &kubeAPI{cfg: c.ControlPlane.API, node: h.Node, kubeNode: h.Cluster.KubernetesNode, data: data}
	note := &LeaseFile{Path: leasefile.DefaultPath, Node: h.Node, TTL: h.Config.LeaseTTL, Units: c.ControlPlane.Units}
	host := &Host{
		ControlPlane: recordedUnits{units},
		Data:         data,
		API:          api,
		Kubernetes:   &kubeCluster{api, controllers(c.ControlPlane), kind, time.Now},
		Follower:     follower,
		Inspector:    inspector,
		Identity:     &Identity{source.Identity(), follower.Identity()},
		Source:       source,
		Gate:         apiGate{gate.New(), c, inspector},
		Copy:         follower,
		Kept:         KeptData(h.Config),
		Rehearser:    &sandboxRehearser{cfg: h.Config, unit: "relevo-rehearsal", in: h.Config.DataDir, copy: follower.CopyPath(), mirror: follower.MirrorDir(), systemd: m, board: func() kubeadm.Board { return ownBoard(h) }},
		Saver:        saver{h, follower, source, inspector, m},
		LeaseFile:    note,
		KernelFence:  apiFence{c, inspector},
		NodeGrace:    nodeGrace{c, inspector},
		LeaseWatch:   unitWatch{m},
		Refuse:       gate.Refuse,
		Restarting:   func(ctx context.Context) bool { return m.Restarting(ctx, Unit) },
		UngatedTerm:  ungatedTerm,
		RebuildTime:  data.RebuildTime,
		Inhibitors:   systemd.Blockers,
		Shutdowns: func(ctx context.Context, tell func(time.Duration), before func(context.Context)) error {
			return systemd.Shutdowns(ctx, "relevo", shutdownReason, tell, before)
		},
		UnitFiles: func(ctx context.Context) []peer.UnitFiles {
			return controlplane.Files(ctx, m, slices.Concat(c.ControlPlane.Units, c.ControlPlane.StandbyUnits))
		},
		K3s: func(ctx context.Context) map[string][]string {
			facts, _ := inspector.Look(ctx)
			return facts.K3s()
		},
		Prepare: func(ctx context.Context) error {
			recordWorker(ctx, h)
			if kind.OneProgram { // its agent needs the address, too
				makeOwn(ctx, h, inspector)
				inspector.APIPorts() // the first renewal needs them, and must not wait for the disk
			}
			if kind.Pods {
				if err := prepareKubeadm(ctx, m, c.ControlPlane, h.Log); err != nil {
					return err
				}
			}
			return prepare(ctx, units, m, c.ControlPlane.Units, note.vip, h.Log)
		},
	}
	if kind.OneProgram {
		host.DrainPodLogs = func() { k3s.DrainPodLogs(k3s.ContainerdState) }
	}
	if host.NotHot = notHot; standby != nil {
		host.Hot = standby
	}
	if c.VIP != nil {
		note.vip = c.VIP.Address.Addr()
		a, err := vip.New(vip.Config{Prefix: c.VIP.Address, Interface: c.VIP.Interface, Usual: h.Interface, UsualNamed: h.Config.Interface != "", Service: vip.SocketPath, Leased: leased, Log: h.Log})
		if err != nil {
			return nil, err
		}
		host.Address = a
		host.Clients = vip.NewClients(netip.AddrPortFrom(a.IP(), uint16(c.VIP.Port)), vip.SocketPath)
		if standby != nil { // after a standby that is not hot a client has to wait longer in any case
			host.Leaving = func(ctx context.Context) error { return hotstandby.Refuse(ctx, a.IP(), a.Cards()) }
		}
	}
	return host, nil
}

// NewData makes the parts that handle the datastore and the identity: the source that serves them to
// standbys, the follower that copies those of the master, and what a takeover does with both. more lists
// what the control plane reads beyond the identity; nil = nothing.
func NewData(h Config, more func() []string) (*replica.Source, *replica.Follower, *Dataset) {
	cp := h.Config.Candidate.ControlPlane
	store := datastoreOf(cp)
	serving := func() (uint64, bool) { t := h.Cluster.ServedTerm(); return t, t != 0 }
	source := replica.NewSource(replica.SourceConfig{
		Datastore: store.own, Cluster: h.ClusterID, Term: serving, Identity: cp.Identity, MayMiss: cp.MayMiss(), Needed: cp.Needed(), More: more, Log: h.Log,
		Poll: h.Cluster.Simulated,
	})
	follower := replica.NewFollower(replica.FollowerConfig{
		Dir: filepath.Join(h.Config.DataDir, "replica"), Cluster: h.ClusterID, Copies: store.copies, Term: h.Cluster.Term.Load, Changed: h.Cluster.Changed, Get: h.Cluster.Follow,
		Identity: cp.Identity, MayMiss: cp.MayMiss(), Needed: cp.Needed(), Accept: cp.CanCopy, Clock: h.Clock, Log: h.Log, SyncEvery: h.Config.Candidate.Replica.SyncInterval,
		Applied: cp.Applied(), JournalDir: h.ReplicaJournal, Heritage: heritage(h, store.own, source),
		Stores: func() bool { return h.Cluster.Live.Load().IsSynchronous() },
	})
	data := DatasetOf(h.Config)
	data.cluster, data.mirror, data.identity, data.ca, data.source = h.ClusterID, follower.MirrorDir(), IdentityOf(&cp), cp.API.CAFile, source
	if traits(cp).Pods {
		data.localize = func() error { return kubeadm.Localize(kubeadm.Dir, ownBoard(h)) }
	}
	data.written, data.log = bootNote{filepath.Join(h.Config.DataDir, "running"), bootID}, h.Log
	return source, follower, data
}

// DatasetOf returns the data of a host without an agent, to look at.
func DatasetOf(c *config.Config) *Dataset {
	cp := c.Candidate.ControlPlane
	store := datastoreOf(cp)
	return &Dataset{Path: cp.Datastore.Path, DataDir: cp.DataDir, Copy: filepath.Join(c.DataDir, "replica", store.copies.File()), Etcd: store.etcd}
}

// KeptData tells where this host keeps the datastores of earlier masters, and the present one.
func KeptData(c *config.Config) lost.Places {
	cp := c.Candidate.ControlPlane
	return lost.Places{Datastore: cp.Datastore.Data(), Copy: DatasetOf(c).Copy, Store: datastoreOf(cp).lost}
}
