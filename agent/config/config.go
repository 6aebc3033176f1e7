// Package config reads relevo.yaml, and the drop-ins in relevo.d beside it, into a [Config].
//
// It knows every key with its type, limits and default. It accepts a value in each form that can
// only mean one thing, such as 6 s for 6s. An unknown key, a wrong type or a bad value is a
// mistake, reported with file, line, column and what is allowed. All mistakes of a file are
// reported together; only one that YAML itself forbids comes alone. reference.yaml in this directory
// explains every key.
//
// [Load] and [Parse] only read: the files, the host name, and the speed of the board, on which
// the start timeout of k3s depends. [Config.YAML] returns the settings as a file again, and
// [Config.Reload] tells which changes need a restart. Nothing here writes to the host.
//
// A new key is a field and its default here, a line in schema.go, and an
// explanation in reference.yaml; alike.go tells whether the hosts compare it. If a reload shall apply it, it is also in reload.go and in
// docs/operate.md, and is read from Live of the cluster's Directory: Config has the settings from
// the start of the agent.
package config

import (
	"log/slog"
	"net/netip"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// DefaultPath is the agent's configuration file.
const DefaultPath = "/etc/relevo/relevo.yaml"

// LastGoodName names the file beside the lease in which the agent keeps the configuration that it has started with.
const LastGoodName = "config.good"

// DefaultLeaseTTL is the default of lease_ttl.
const DefaultLeaseTTL = 6 * time.Second

// DefaultSocket is the agent's socket for the command line.
const DefaultSocket = "/run/relevo/relevo.sock"

// DefaultPeerPort is peer.port of a configuration without that key.
const DefaultPeerPort = 7947

// Config holds the settings of relevo.yaml, checked and with all defaults filled in.
type Config struct {
	// Cluster is the name of the cluster: 1 to 63 of a-z, 0-9 and -. It has no default, so that
	// two clusters on one LAN do not meet by accident.
	Cluster string
	// Node is the name of this host in the cluster, with the same characters. Default: the
	// first label of the host name.
	Node string
	// DataDir holds the state: raft log, replica, journal. Absolute.
	DataDir string
	// Interface is the network interface to use; "" = the one with the default route, or else
	// the first that is up and not virtual.
	Interface string
	// Advertise is the address at which other hosts reach this one; the zero Addr = the first
	// address of Interface.
	Advertise netip.Addr
	// LeaseTTL is how long the master lease lasts without renewal, 3s to 60s. All timings of
	// the lease derive from it.
	LeaseTTL time.Duration
	// MaxLag is how old a standby's copy may be for an automatic promotion.
	MaxLag time.Duration
	// MaxFailovers limits the automatic failovers within an hour; 0 = none, [lease.Unlimited] = a backoff damps them.
	MaxFailovers int
	// AcceptLostWrites lets a standby take over by itself although it may lack acknowledged writes.
	AcceptLostWrites bool
	// Tiebreaker lets two hosts fail over: [TiebreakerGateway] or an IPv4 address; "" = none.
	Tiebreaker string
	// AcceptManualFailover means that fewer than three voters are not reported as a problem.
	AcceptManualFailover bool
	// Voter allows this host to vote.
	Voter bool

	Gossip Gossip
	Peer   Peer
	// Join lists members to contact, each as host:port; entries without a port got the gossip
	// port. Empty = members are found by mDNS only.
	Join []string
	MDNS MDNS
	HTTP HTTP
	// Fence switches off a lost master; no Command = there is no such device.
	Fence Fence
	// Health holds the thresholds for the conditions of this host.
	Health Health
	// Kubernetes controls what the agent announces from the cluster, and reports to it.
	Kubernetes Kubernetes
	// Services and Cloudy control what this host offers, and what it shares beyond the LAN.
	Services Services
	Cloudy   Cloudy
	// Domains and DNS connect this cluster with others, and give services names.
	Domains Domains
	DNS     DNS
	Backup  Backup
	Updates Updates
	// Socket is the unix socket for the CLI. Absolute, at most 100 bytes.
	Socket string
	Access Access
	Log    Log

	// Candidate is nil on a host that never runs a control plane.
	Candidate *Candidate

	noCandidate bool // a file has `candidate: false`
}

// Gossip configures this host's part in the Serf pool.
type Gossip struct {
	Port    int    // tcp and udp
	KeyFile string // the key of the pool, mode 0600
}

// Peer configures the port for all other traffic between agents, with certificates on both
// sides.
type Peer struct {
	Port   int    // tcp
	PKIDir string // ca.crt, node.crt, node.key, and on some hosts ca.key
}

// MDNS selects the backend for multicast DNS.
type MDNS struct{ Backend Backend }

// Backend names a program or library for multicast DNS.
type Backend string

// BackendAuto uses Avahi if its daemon runs, else zeroconf.
const (
	BackendAuto     Backend = "auto"
	BackendAvahi    Backend = "avahi"
	BackendZeroconf Backend = "zeroconf"
	BackendOff      Backend = "off"
)

// HTTP configures the read-only listener for /metrics, /healthz and /readyz.
type HTTP struct{ Listen string } // ip:port; "" = off

// Fence configures a program that switches off another host, and confirms that with exit code
// 0. Every voter needs it, because any of them may be the arbiter.
type Fence struct {
	Command []string // the program with its absolute path, then its arguments
	Timeout time.Duration
}

// Access configures what local users without a role may do; see docs/security.md.
type Access struct{ Others Others }

// Others is what local users may do who are neither root nor in the group relevo.
type Others string

const (
	OthersNone   Others = "none"
	OthersStatus Others = "status"
)

// Log configures the messages to the journal.
type Log struct{ Level slog.Level }

// Candidate holds the settings of a host that can be master.
type Candidate struct {
	// Priority decides between standbys that are equally fresh: -100 to 100, the highest is
	// promoted.
	Priority int
	// Never allows only a person to promote this host. It still keeps a copy.
	Never bool
	// PodFailover means that this host, as the master, acts on the pods of a lost host before Kubernetes does.
	PodFailover  bool
	ControlPlane ControlPlane
	Replica      Replica
	Rehearsal    Rehearsal
	HotStandby   HotStandby
	// VIP is nil without a virtual IP.
	VIP *VIP

	noVIP bool // a file has `vip: false`
}

// HotStandby tells whether the API server runs on a standby, too; see package hotstandby.
type HotStandby string

// HotAuto means on a board that has the memory and the processors for it.
const (
	HotAuto HotStandby = "auto"
	HotOn   HotStandby = "on"
	HotOff  HotStandby = "off"
)

// Kind selects how the control plane is described.
type Kind string

// The kinds.
const (
	KindUnits Kind = "units" // systemd units that the file names
	KindK3s   Kind = "k3s"   // a k3s server with SQLite; kinds.go derives the rest
	// KindKubeadm is what `kubeadm init` makes: static pods, with a single etcd. kubeadm.go derives the rest.
	KindKubeadm Kind = "kubeadm"
)

// ControlPlane describes what runs on this host while it is the master.
type ControlPlane struct {
	Kind Kind
	// DataDir is the --data-dir of k3s; "" with kind units.
	DataDir string
	// Units are systemd services in the order of their start; they are stopped in reverse. At
	// least one.
	Units []string
	// StandbyUnits run while this host is a standby, and are stopped before it is promoted.
	StandbyUnits []string
	Datastore    Datastore
	// Identity lists files and directories that are the same on every candidate, so that a new
	// master is the same cluster: CA, service-account keys, token. Absolute.
	Identity []string
	API      API

	pathByManifest, portByManifest bool // see applyManifests
}

// DatastoreKind is the type of a datastore.
type DatastoreKind string

// The datastores.
const (
	DatastoreKine DatastoreKind = "kine" // kine with SQLite
	DatastoreEtcd DatastoreKind = "etcd" // a single etcd
)

// Datastore locates the objects of the control plane.
type Datastore struct {
	Kind DatastoreKind
	Path string // the SQLite file, or etcd's data directory. Absolute.
	// The rest tells how to reach etcd on this host.
	URL                                   string
	CAFile, ClientCertFile, ClientKeyFile string
}

// Data returns the path that exists once the control plane has data. Its directory is there before.
func (d *Datastore) Data() string {
	if d.Kind == DatastoreEtcd {
		return filepath.Join(d.Path, "member")
	}
	return d.Path
}

// API tells how to check this host's own API server. With https it has a CA file, and either a
// token or a client certificate.
type API struct {
	URL            string // https://host:port; http only on loopback
	ServerName     string // the name in the API's certificate; "" = that in URL. It follows from the kind
	CAFile         string
	TokenFile      string // bearer token; "" = none
	ClientCertFile string // client certificate and key, both or none
	ClientKeyFile  string
	StartTimeout   time.Duration // from the start of the units to a working API
	StartByBoard   bool          // StartTimeout is not in the file, and follows from Board (kind k3s)
	Grace          time.Duration // how long a master may stay master while its API fails
}

// Replica configures this host's copy of the master's datastore.
type Replica struct {
	// Synchronous means that this host, as the master, answers only when the standbys have a write, and as a
	// standby confirms writes.
	Synchronous bool
	// SyncInterval is how long new rows may stay in memory before they are written to disk
	// together.
	SyncInterval time.Duration
	// VerifyInterval is the time between comparisons of the copy with the master's datastore; 0
	// = only on request.
	VerifyInterval time.Duration
}

// Rehearsal configures when a standby tries a promotion.
type Rehearsal struct {
	Every  time.Duration // 0 = only on request
	At     time.Duration // start of the quiet hour, since midnight in local time
	Memory int64         // bytes for the control plane; with less available only the database is rehearsed
}

// VIP configures the virtual IP that follows the master.
type VIP struct {
	Address   netip.Prefix // with the prefix length of its network: 10.77.0.100/24
	Interface string       // "" = the connected one whose network contains Address
	Port      int          // of the API at this address
}

// defaults returns the values for everything that is not in the file. finish adds Node.
func defaults() *Config {
	c := &Config{
		DataDir:      "/var/lib/relevo",
		LeaseTTL:     DefaultLeaseTTL,
		MaxLag:       10 * time.Second,
		MaxFailovers: lease.Unlimited,
		Voter:        true,
		Gossip:       Gossip{Port: DefaultGossipPort, KeyFile: "/etc/relevo/gossip.key"},
		Peer:         Peer{Port: DefaultPeerPort, PKIDir: "/etc/relevo/pki"},
		MDNS:         MDNS{Backend: BackendAuto},
		HTTP:         HTTP{Listen: "127.0.0.1:7948"},
		Fence:        Fence{Timeout: 10 * time.Second},
		Socket:       DefaultSocket,
		Access:       Access{Others: OthersNone},
		Log:          Log{Level: slog.LevelInfo},
		Backup:       BackupDefaults(),
		Updates:      Updates{Renewal: daily(4 * time.Hour)},
		Health:       healthDefaults(),
		Kubernetes:   kubernetesDefaults(),
	}
	c.serviceDefaults()
	return c
}

func candidateDefaults() *Candidate {
	return &Candidate{ControlPlane: ControlPlane{
		Kind:      KindUnits,
		Datastore: Datastore{Kind: DatastoreKine},
		API:       API{StartTimeout: 60 * time.Second, Grace: 30 * time.Second},
	}, Replica: Replica{Synchronous: true, SyncInterval: 30 * time.Second, VerifyInterval: 24 * time.Hour},
		Rehearsal:  Rehearsal{Every: 7 * 24 * time.Hour, At: 3 * time.Hour, Memory: 600 << 20},
		HotStandby: HotAuto}
}

// IsSynchronous reports whether this host is a candidate with synchronous replication.
func (c *Config) IsSynchronous() bool { return c.Candidate != nil && c.Candidate.Replica.Synchronous }
