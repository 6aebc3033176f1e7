// Package host represents this machine as a candidate: the units of its control plane, its datastore and identity, the
// virtual IP, the local API, and the fences that stop them. Every member, candidate or not, also uses it to find its own
// address and the IDs that distinguish one machine from another. The package knows the machine and the configuration.
// From the cluster it gets only the newest term, the master's datastore and the addresses of the other candidates.
//
// It can start and stop units, move the datastore and claim the virtual IP, but never decides to do so. The components
// that import it read its observations, and call it to act.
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

// ErrNoCopy is the answer to a request about the replica on a host that keeps none.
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
	// ReplicaJournal is the directory that keeps confirmed writes across a restart of the agent; "" = none. [New] sets
	// it.
	ReplicaJournal string
}

// Host bundles the parts of a candidate. A member that is no candidate has no Host. [New] builds the real parts; the
// demo and the tests supply their own.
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
	Copy         Copy      // nil: the replica is never compared with the master's datastore
	Rehearser    rehearser // nil: no promotion is rehearsed
	Saver        Saver     // nil: this host makes and restores no backups
	LeaseFile    leaseStore
	KernelFence  KernelFence // nil: the kernel does not end the lease
	NodeGrace    NodeGrace   // nil: the Nodes get no new grace period after a silence
	LeaseWatch   LeaseWatch  // nil: only the agent itself stops the control plane
	Hot          Hot         // nil: the control plane does not run on a standby
	NotHotReason string      // why Hot runs only while the master is silent; "" = it runs all the time

	// OpenTiebreaker is [vip.OpenLine].
	OpenTiebreaker func(ctx context.Context) (TiebreakerLine, error)
	// Kept reads the datastores that were set aside. nil: no lost writes are reported.
	Kept KeptDatabases
	// BeforeSwitchover is called before a switchover takes the virtual IP from this host; see [hotstandby.Refuse]. nil: not
	// needed.
	BeforeSwitchover func(ctx context.Context) error
	// RefuseConnections is [gate.RefuseConnections]. nil: connections to lost pods time out.
	RefuseConnections func(addresses []netip.Addr, period time.Duration) error
	// Restarting reports whether the agent that is being stopped starts again at once, as in an
	// upgrade. The control plane is left alone then. nil: it never does.
	Restarting func(ctx context.Context) bool
	// UngatedTerm returns the term in which the API ran without the gate's rule, as [NoteIfUngated] has recorded it; 0
	// = none. nil: there never is one.
	UngatedTerm func() uint64
	// Inhibitors lists the programs that currently ask logind not to restart this host. nil: not known.
	Inhibitors func(ctx context.Context) ([]string, error)
	// Shutdowns delays each shutdown or restart of the host until beforeShutdown has returned, or as long as logind
	// allows. It calls onLocked with that limit once logind has agreed. It returns when ctx ends or logind is gone.
	// nil: no shutdown is delayed.
	Shutdowns func(ctx context.Context, onLocked func(maxDelay time.Duration), beforeShutdown func(ctx context.Context)) error
	// UnitFiles lists the files and programs of the control plane's units, for another host that is to become a
	// candidate. nil: not known.
	UnitFiles func(ctx context.Context) []peer.UnitFiles
	// K3sSettings returns the settings that the k3s server of such a new candidate should have. nil: not known.
	K3sSettings func(ctx context.Context) map[string][]string
	// RebuildTime is [Dataset.RebuildTime]. nil: the datastore opens at once.
	RebuildTime func() time.Duration
	// DrainPodLogs is [k3s.DrainPodLogs]. nil: the container runtime does not stop with the control plane.
	DrainPodLogs func()
	// Prepare runs once when the agent starts, before anything is decided.
	Prepare func(ctx context.Context) error
}

// shutdownReason is the reason that `systemd-inhibit --list` shows for relevo.
const shutdownReason = "the mastership is given to a standby first, with all data"

// New builds the real Host, which uses systemd, the datastore, the Kubernetes API and netlink. It starts nothing.
func New(cfg Config) (*Host, error) {
	candidate := cfg.Config.Candidate
	kind := traitsOf(candidate.ControlPlane)
	manager := systemd.NewManager()
	inspector := NewInspector(candidate, manager)
	cfg.ReplicaJournal = filepath.Join(filepath.Dir(leasefile.DefaultPath), "replica")
	source, follower, data := NewData(cfg, inspector.ExtraCopiedPaths)
	data.identity.Named = inspector.ReferencedFiles
	data.adaptSettings = func(ctx context.Context) { adaptSettingsToHost(ctx, cfg, inspector) }
	unitConfig := controlplane.Config{
		Units:                   candidate.ControlPlane.Units,
		StandbyUnits:            candidate.ControlPlane.StandbyUnits,
		SkipMissingStandbyUnits: kind.OneProgram,
		Manager:                 manager,
		Exec:                    manager.Exec,
		LeaseCommand:            "/usr/bin/relevo lease held",
		LeaseFiles:              []string{leasefile.DefaultPath},
		DropInDir:               "/etc/systemd/system",
		Log:                     cfg.Log,
	}
	if kind.OneProgram {
		unitConfig.EnvironmentFile = systemd.StartEnvironment
		unitConfig.Variables = func(ctx context.Context) string {
			if !data.canSkipVacuum(ctx) {
				return ""
			}
			return inspector.K3sWithoutVacuum(ctx)
		}
	} else if !kind.Pods {
		unitConfig.StartDropInDir = "/run/systemd/system"
		unitConfig.StartDropIns = func(ctx context.Context) map[string]string {
			return data.withoutVacuum(ctx, manager, candidate.ControlPlane.Units)
		}
	}
	standby, notHotReason := newHotStandby(cfg, manager, follower)
	if standby != nil {
		unitConfig.Hot = standby
		unitConfig.LeaseFiles = append(unitConfig.LeaseFiles, hotstandby.MarkPath)
		const reuseAPIServer = false
		data.stopHotAPIServer = func(ctx context.Context) { standby.Hold(ctx, reuseAPIServer) }
	}
	units := controlplane.New(unitConfig)
	api := &kubeAPI{cfg: candidate.ControlPlane.API, node: cfg.Node, kubeNode: cfg.Cluster.KubernetesNode, data: data}
	leaseFile := &LeaseFile{Path: leasefile.DefaultPath, Node: cfg.Node, TTL: cfg.Config.LeaseTTL, Units: candidate.ControlPlane.Units}
	host := &Host{
		ControlPlane: recordedUnits{units},
		Data:         data,
		API:          api,
		Kubernetes: &kubeCluster{
			api:         api,
			units:       controllerUnits(candidate.ControlPlane),
			kind:        kind,
			now:         time.Now,
			kubeletPort: kubeletPort,
		},
		Follower:  follower,
		Inspector: inspector,
		Identity:  &Identity{Scan: source.Identity(), Mirror: follower.Identity()},
		Source:    source,
		Gate:      apiGate{gate.New(), candidate, inspector},
		Copy:      follower,
		Kept:      DatastorePlaces(cfg.Config),
		Rehearser: &sandboxRehearser{
			cfg:         cfg.Config,
			unit:        "relevo-rehearsal",
			parentDir:   cfg.Config.DataDir,
			replicaPath: follower.CopyPath(),
			mirrorDir:   follower.MirrorDir(),
			systemd:     manager,
			board:       func() kubeadm.Board { return kubeadmNameAndAddress(cfg) },
		},
		Saver:             saver{cfg, follower, source, inspector, manager},
		LeaseFile:         leaseFile,
		KernelFence:       apiFence{candidate, inspector},
		NodeGrace:         nodeGrace{candidate, inspector},
		LeaseWatch:        unitWatch{manager},
		RefuseConnections: gate.RefuseConnections,
		OpenTiebreaker:    openTiebreaker,
		Restarting:        func(ctx context.Context) bool { return manager.Restarting(ctx, Unit) },
		UngatedTerm:       ungatedTerm,
		RebuildTime:       data.RebuildTime,
		Inhibitors:        systemd.Blockers,
		Shutdowns: func(ctx context.Context, onLocked func(time.Duration), beforeShutdown func(context.Context)) error {
			return systemd.Shutdowns(ctx, "relevo", shutdownReason, onLocked, beforeShutdown)
		},
		UnitFiles: func(ctx context.Context) []peer.UnitFiles {
			return controlplane.Files(ctx, manager, slices.Concat(candidate.ControlPlane.Units, candidate.ControlPlane.StandbyUnits))
		},
		K3sSettings: func(ctx context.Context) map[string][]string {
			facts, _ := inspector.Look(ctx)
			return facts.SharedK3sSettings()
		},
		Prepare: func(ctx context.Context) error {
			recordWorkerState(ctx, cfg)
			if kind.OneProgram { // on a standby, the k3s agent needs this host's address too
				adaptSettingsToHost(ctx, cfg, inspector)
				inspector.APIPorts() // caches the ports: the first renewal of the lease needs them, and must not wait for the disk
			}
			if kind.Pods {
				if err := prepareKubeadm(ctx, manager, candidate.ControlPlane, cfg.Log); err != nil {
					return err
				}
			}
			return prepare(ctx, units, manager, candidate.ControlPlane.Units, leaseFile.vip, cfg.Log)
		},
	}
	if kind.OneProgram {
		host.DrainPodLogs = func() { k3s.DrainPodLogs(k3s.ContainerdState) }
	}
	host.NotHotReason = notHotReason
	if standby != nil {
		host.Hot = standby
	}
	if candidate.VIP != nil {
		leaseFile.vip = candidate.VIP.Address.Addr()
		address, err := vip.New(vip.Config{
			Prefix:                   candidate.VIP.Address,
			Interface:                candidate.VIP.Interface,
			AgentInterface:           cfg.Interface,
			AgentInterfaceConfigured: cfg.Config.Interface != "",
			SocketService:            vip.SocketPath,
			HoldsLease:               holdsLease,
			Candidates:               otherCandidates{cfg.Cluster},
			Log:                      cfg.Log,
		})
		if err != nil {
			return nil, err
		}
		host.Address = address
		host.Clients = vip.NewClients(netip.AddrPortFrom(address.IP(), uint16(candidate.VIP.Port)), vip.SocketPath)
		if host.AlwaysHot() { // only a hot standby takes over so fast that resetting the clients saves them time
			host.BeforeSwitchover = func(ctx context.Context) error {
				return hotstandby.Refuse(ctx, address.IP(), address.AllHardwareAddrs())
			}
		}
	}
	return host, nil
}

func openTiebreaker(ctx context.Context) (TiebreakerLine, error) {
	line, err := vip.OpenLine(ctx)
	if err != nil {
		return nil, err
	}
	return line, nil
}

// NewData builds the parts that handle the datastore and the identity: the source that serves them to standbys, the
// follower that replicates the master's, and the Dataset on which a takeover works. extraFiles lists the files that the
// control plane reads besides the identity, and may be nil.
func NewData(cfg Config, extraFiles func() []string) (*replica.Source, *replica.Follower, *Dataset) {
	cp := cfg.Config.Candidate.ControlPlane
	store := datastoreOf(cp)
	servedTerm := func() (uint64, bool) {
		term := cfg.Cluster.ServedTerm()
		return term, term != 0
	}
	source := replica.NewSource(replica.SourceConfig{
		Datastore:   store.own,
		Cluster:     cfg.ClusterID,
		Term:        servedTerm,
		Identity:    cp.Identity,
		MayMiss:     cp.MayMiss(),
		Needed:      cp.Needed(),
		More:        extraFiles,
		Log:         cfg.Log,
		Poll:        cfg.Cluster.Simulated,
		FlushMarker: flushMarker(cfg),
	})
	follower := replica.NewFollower(replica.FollowerConfig{
		Dir:                  filepath.Join(cfg.Config.DataDir, "replica"),
		Cluster:              cfg.ClusterID,
		Copies:               store.copies,
		Term:                 cfg.Cluster.Term.Load,
		Changed:              cfg.Cluster.Changed,
		Get:                  cfg.Cluster.Follow,
		Identity:             cp.Identity,
		MayMiss:              cp.MayMiss(),
		Needed:               cp.Needed(),
		Accept:               cp.CanCopy,
		Clock:                cfg.Clock,
		Log:                  cfg.Log,
		SyncEvery:            cfg.Config.Candidate.Replica.SyncInterval,
		Applied:              cp.Applied(),
		JournalDir:           cfg.ReplicaJournal,
		FormerDatastore:      newFormerDatastore(cfg, store.own, source),
		CommitsLastingWrites: func() bool { return cfg.Cluster.Live.Load().IsSynchronous() },
	})
	data := DatasetOf(cfg.Config)
	data.cluster = cfg.ClusterID
	data.mirrorDir = follower.MirrorDir()
	data.identity = IdentityOf(&cp)
	data.caFile = cp.API.CAFile
	data.source = source
	if traitsOf(cp).Pods {
		data.localize = func() error { return kubeadm.Localize(kubeadm.Dir, kubeadmNameAndAddress(cfg)) }
	}
	data.bootRecord = bootRecord{path: filepath.Join(cfg.Config.DataDir, "running"), boot: bootID}
	data.log = cfg.Log
	return source, follower, data
}

// flushMarker returns the file in which an agent tells the next one that a flush of the datastore has failed.
func flushMarker(cfg Config) string {
	if cfg.ReplicaJournal == "" {
		return ""
	}
	return filepath.Join(cfg.ReplicaJournal, "flush-failed")
}

// DatasetOf returns a Dataset that has only its paths. That is enough to read the datastore and the replica without an
// agent, but not for a takeover.
func DatasetOf(c *config.Config) *Dataset {
	cp := c.Candidate.ControlPlane
	store := datastoreOf(cp)
	return &Dataset{Path: cp.Datastore.Path, DataDir: cp.DataDir, Copy: filepath.Join(c.DataDir, "replica", store.copies.File()), Etcd: store.etcd}
}

// DatastorePlaces returns the paths of this host's own datastore and of its replica, beside which old datastores are
// set aside.
func DatastorePlaces(c *config.Config) lost.Places {
	cp := c.Candidate.ControlPlane
	return lost.Places{Datastore: cp.Datastore.Data(), Copy: DatasetOf(c).Copy, Store: datastoreOf(cp).lost}
}
