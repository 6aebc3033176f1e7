// Package plan decides what `relevo deploy` does: which board gets which role, and the steps that are missing for
// that. It is pure: facts go in, and a job comes out. Package steps gathers the facts, and has the steps.
package plan

import (
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/api"
)

// The steps that only answer.
const (
	AskFacts   = "facts"   // with [Facts]
	AskRelease = "release" // with [Release]
	AskAddress = "address" // with the virtual IP
)

// The steps that change something, or prove it, in their order.
const (
	Download   = "download"
	Fetch      = "fetch"
	Promote    = "promote" // makes a member a server
	Reclaim    = "reclaim" // deletes the Node of the board that this one replaces
	Begin      = "begin"
	Cgroup     = "cgroup"
	Program    = "program"
	Units      = "units"
	Start      = "start"
	Candidate  = "candidate"
	Advertise  = "advertise"
	Join       = "join"
	Node       = "node"
	Copy       = "copy"
	Switchover = "switchover"
	Spread     = "dns"
	Finish     = "finish"
	EndToken   = "end-token" // revokes the tokens of `relevo init`
	Status     = "status"

	Resign     = "resign"
	Uninstall  = "uninstall"
	DeleteNode = "delete-node"
	Forget     = "forget"
)

// Args holds what a step is told. Each uses a part.
type Args struct {
	Role   api.Role `json:"role,omitempty"`
	Chosen bool     `json:"chosen,omitempty"`
	Name   string   `json:"name,omitempty"` // of the board's Node
	Bare   bool     `json:"bare,omitempty"` // it had no unit of k3s when the plan was made
	Boot   string   `json:"boot,omitempty"` // its boot then

	Version string         `json:"version,omitempty"`
	Source  api.K3sSource  `json:"source,omitzero"`
	Arches  []release.Arch `json:"arches,omitempty"`
	Giver   string         `json:"giver,omitempty"` // the board that has the files

	VIP     netip.Prefix `json:"vip,omitzero"`
	Wanted  string       `json:"wanted,omitempty"` // as the virtual IP; "" = a free address
	Port    int          `json:"port,omitempty"`
	DataDir string       `json:"data_dir,omitempty"`
	// First means that there is no master yet, so this board becomes it.
	First bool `json:"first,omitempty"`
	// DrainFirst makes Resign drain the Node.
	DrainFirst bool `json:"drain,omitempty"`
	// Promoted is the member that Promote makes a server.
	Promoted string `json:"promoted,omitempty"`
	// NoSpread makes Spread turn it off.
	NoSpread bool `json:"no_spread,omitempty"`
	// The networks for the first server, where k3s's defaults do not fit.
	Pods     netip.Prefix `json:"pods,omitzero"`
	Services netip.Prefix `json:"services,omitzero"`
}

// Marker is what a board keeps of a deployment, from before its first change.
type Marker struct {
	Role    api.Role   `json:"role"`
	Chosen  bool       `json:"chosen,omitempty"` // by a person
	Version string     `json:"version"`
	VIP     netip.Addr `json:"vip,omitzero"`
	// What the deployment adds, and so may take back.
	Brought    bool `json:"brought,omitempty"`     // k3s itself
	ServerUnit bool `json:"server_unit,omitempty"` // to a k3s that was there
	Candidate  bool `json:"candidate,omitempty"`

	Whole   bool `json:"whole,omitempty"` // all steps were done, and the proofs passed
	Undoing bool `json:"undoing,omitempty"`
}

// Half reports whether a deployment has begun on a board and has not ended.
func (m *Marker) Half() bool { return m != nil && !m.Whole }

// The states of the memory cgroup.
const (
	CgroupOK      = ""
	CgroupOff     = "off"     // cmdline.txt can turn it on
	CgroupMissing = "missing" // and there is no such file
	CgroupV1      = "v1"
)

// Facts is what a board tells of itself.
type Facts struct {
	Machine  string         `json:"machine"` // as uname has it
	Memory   int64          `json:"memory"`
	Free     int64          `json:"free"`               // where k3s keeps its data
	Volatile string         `json:"volatile,omitempty"` // why what k3s writes would not be kept
	Cgroup   string         `json:"cgroup,omitempty"`
	Boot     string         `json:"boot"`
	Route    bool           `json:"route"` // there is a default route
	Networks []netip.Prefix `json:"networks"`
	Routes   []netip.Prefix `json:"routes,omitempty"` // private networks that it reaches
	Wireless bool           `json:"wireless,omitempty"`
	Ports    []int          `json:"ports,omitempty"`     // those of [Ports] that are in use
	UDPPorts []int          `json:"udp_ports,omitempty"` // all that are in use
	Early    bool           `json:"early,omitempty"`     // the clock is before the day on which relevo was built

	Name     string   `json:"name"`                // of its Node
	Password bool     `json:"password,omitempty"`  // it has been a node of k3s
	Other    string   `json:"other,omitempty"`     // a Kubernetes that a deployment cannot work with
	Settings []string `json:"settings,omitempty"`  // of a whole cluster, which a person has written for a server that is not there yet
	NoServer string   `json:"no_server,omitempty"` // a setting with which relevo could not look after a server here

	Version    string       `json:"version,omitempty"` // of the k3s that is installed
	Stored     string       `json:"stored,omitempty"`  // of one that was downloaded for it
	ServerUnit bool         `json:"server_unit,omitempty"`
	AgentUnit  bool         `json:"agent_unit,omitempty"`
	Server     bool         `json:"server,omitempty"` // a server runs, or has left its data
	Joins      string       `json:"joins,omitempty"`  // the host in the URL of the agent's server
	CA         string       `json:"ca,omitempty"`     // digest of the CA of the cluster that k3s here knows
	DataDir    string       `json:"data_dir"`
	Port       int          `json:"port"`
	VXLANPort  int          `json:"vxlan_port,omitempty"` // that a server here gives its cluster; release 9 does not tell
	Told       []netip.Addr `json:"told,omitempty"`       // addresses that the server has for its API
	Volumes    []string     `json:"volumes,omitempty"`    // of local-path
	Apps       []string     `json:"apps,omitempty"`       // that have their data here

	// The networks of a server on this host; nil if the host has an Other.
	Pods     *Network `json:"pods,omitempty"`
	Services *Network `json:"services,omitempty"`

	Candidate bool         `json:"candidate,omitempty"`
	VIP       netip.Prefix `json:"vip,omitzero"`
	// DropIns has those of [EditedKeys] that the drop-ins of relevo's configuration set.
	DropIns []api.Setting `json:"drop_ins,omitempty"`
	Marker  *Marker       `json:"marker,omitempty"`
	API     *APIFacts     `json:"api,omitempty"` // only where the server runs
}

// APIFacts is what the server of a board tells.
type APIFacts struct {
	Nodes      []string     `json:"nodes"`
	Advertised []netip.Addr `json:"advertised"` // to agents and pods
	Spread     SpreadFacts  `json:"spread"`
	// SharesToken means that k3s has no token for agents, so they get the server's.
	SharesToken bool `json:"shares_token,omitempty"`
}

// DefaultVXLANPort is flannel's, unless K3S_FLANNEL_VXLAN_PORT names another.
const DefaultVXLANPort = 8472

// Ports lists those that k3s needs, and two that its Traefik takes from whoever has them. Release 9 reads and sends the
// port of VXLAN only here.
var Ports = []int{6443, 6444, DefaultVXLANPort, 10010, 10248, 10249, 10250, 10256, 10257, 10258, 10259, 80, 443}

// Release is what the source of the files has.
type Release struct {
	Version  string         `json:"version"`
	From     string         `json:"from"`
	NoImages []release.Arch `json:"no_images,omitempty"`
}

// Board is a member.
type Board struct {
	Node   string
	Absent string // why there are no facts
	// Silent means that it should have answered, and did not. Nobody knows what runs there.
	Silent bool
	// Standby tells that it gossips that it is a candidate.
	Standby bool
	// Member means that it is no server. Its facts are then only its own word.
	Member bool
	Ahead  time.Duration // its clock, of the cluster's
	Facts
}

// Cluster is all that a plan is made from.
type Cluster struct {
	Here   string // the board that was asked
	Master string // "" = there is none
	Served bool   // there has been one
	Paused bool
	Boards []Board
}

func (c Cluster) board(node string) *Board {
	for i := range c.Boards {
		if c.Boards[i].Node == node {
			return &c.Boards[i]
		}
	}
	return nil
}

// withoutFormerMaster forgets a master that was taken back. The last candidate keeps its term when its agent stops.
func (c Cluster) withoutFormerMaster() Cluster {
	if m := c.board(c.Master); m != nil && m.Absent == "" && !m.Candidate && m.Other == "" {
		c.Master = ""
	}
	return c
}

func (b *Board) hasNoK3s() bool { return !b.ServerUnit && !b.AgentUnit }

// isInstalledByDeploy reports whether the k3s of a board is, or will be, one that a deployment brings.
func (b *Board) isInstalledByDeploy() bool {
	return b.hasNoK3s() || b.Marker != nil && b.Marker.Brought
}
