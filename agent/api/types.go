package api

import (
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// Role is the task of a member in the cluster at this moment.
type Role string

// The roles. A voter that is also master or standby has that role.
const (
	RoleMaster  Role = "master"  // holds the lease
	RoleStandby Role = "standby" // a candidate that follows the master
	RoleVoter   Role = "voter"   // may vote, and runs no control plane
	RoleMember  Role = "member"  // none of these
	RoleGuest   Role = "guest"   // sees the cluster, and decides nothing in it
)

// Status is the state of the cluster as one agent sees it.
type Status struct {
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"` // digest of the cluster's CA; distinguishes clusters of the same name
	Node      string `json:"node"`       // the agent that answers
	Version   string `json:"version"`    // of that agent
	Role      Role   `json:"role"`       // of Node
	// Reserve means that Node may vote and has no vote: it gets one when another voter is needed.
	Reserve bool `json:"reserve,omitempty"`
	// State is the verdict on the cluster.
	State State `json:"state,omitempty"`

	// Term is the newest term that Node knows; 0 = there never was a master.
	Term uint64 `json:"term"`
	// ServicesOnly means that the cluster has never had a master and has no candidate. It needs neither.
	ServicesOnly bool `json:"services_only,omitempty"`
	// NoDeploy means that `relevo deploy k3s` cannot apply: the cluster has another Kubernetes, or only ARMv6 hosts.
	NoDeploy bool `json:"no_deploy,omitempty"`
	// Master is null while nobody holds the lease.
	Master   *Master   `json:"master"`
	Quorum   Quorum    `json:"quorum"`
	Failover Failover  `json:"failover"`
	Writes   *Writes   `json:"writes,omitempty"` // null if no master tells
	Standbys []Standby `json:"standbys"`         // those that are ready first
	// Survival is what `relevo status --wait` waits for; null on a removed host.
	Survival *Survival `json:"survival,omitempty"`
	// MaxLag is how old a copy may be for an automatic promotion.
	MaxLag float64 `json:"max_lag_seconds,omitempty"`
	VIP    *VIP    `json:"vip"`   // null without a virtual IP
	Pause  *Pause  `json:"pause"` // null unless paused
	// Removed is set if the asked host was removed from the cluster. Its agent then knows
	// nothing else.
	Removed *Removed `json:"removed,omitempty"`
	// Guests are members that see the cluster and decide nothing in it.
	Guests []string `json:"guests,omitempty"`
	// Neighbours are other clusters on the same network that Node found by mDNS.
	Neighbours []Neighbour `json:"neighbours,omitempty"`
	// Backups lists the boards that write backups, and one that is expected to; see [BackupWriter.Missing].
	Backups []BackupWriter `json:"backups,omitempty"`
	// Workloads is null without a master that lists them.
	Workloads *WorkloadSummary `json:"workloads,omitempty"`
	// Fates lists, by name, the hosts that have an incident and are known to have failed.
	Fates []Fate `json:"fates,omitempty"`
	// Rescue is null unless a problem advises `relevo recover` or `relevo failover --force`.
	Rescue *Rescue `json:"rescue,omitempty"`
	// Problems need a person's attention, the worst first. Empty = all is well.
	Problems []Problem `json:"problems"`
}

// Degraded reports whether there are problems.
func (s Status) Degraded() bool { return len(s.Problems) > 0 }

// Master describes the holder of the lease.
type Master struct {
	Node  string    `json:"node"`
	Term  uint64    `json:"term"`
	Since time.Time `json:"since,omitzero"` // when the term was committed
	// LeaseRemaining is how long the lease lasts without another renewal. Only the
	// holder knows it; null if it does not answer.
	LeaseRemaining *float64 `json:"lease_remaining_seconds"`
	APIURL         string   `json:"api_url,omitempty"`
	// API is "ok", "" = not known, or the reason why the API does not work or cannot be checked.
	API      string      `json:"api,omitempty"`
	APIFault APIFault    `json:"api_fault,omitzero"` // the code of that reason
	State    MasterState `json:"state,omitempty"`
}

// MasterState tells how far the holder of the lease is.
type MasterState string

const (
	MasterServes   MasterState = ""         // it runs the control plane
	MasterStarting MasterState = "starting" // it takes over
	MasterStopping MasterState = "stopping" // it gives its term back
	// MasterUnknown means that it does not answer, so nobody knows whether it still runs the
	// control plane.
	MasterUnknown MasterState = "unknown"
)

// Quorum describes the voters.
type Quorum struct {
	Voters     int    `json:"voters"`           // in the raft configuration
	Online     int    `json:"online"`           // voters that are alive in the pool; without a quorum, those that answer
	Leader     string `json:"leader,omitempty"` // the arbiter; "" = not known
	HaveQuorum bool   `json:"have_quorum"`
}

// Writes tells whether the writes that the master acknowledges now would outlive it.
type Writes struct {
	Synchronous bool     `json:"synchronous"`      // the master has candidate.replica.synchronous
	Protected   bool     `json:"protected"`        // a standby has each write before its client is answered
	By          []string `json:"by,omitempty"`     // these standbys
	Stored      []string `json:"stored,omitempty"` // hosts that have each write on their disks by then, but for Leases and Events
	Slow        []string `json:"slow,omitempty"`   // standbys that no write waits for, because another one is much quicker
	Why         string   `json:"why,omitempty"`    // why writes are not protected
	Do          string   `json:"do,omitempty"`     // what helps; "" = it is as it was set up
	// Flushed is when another program removed the rule that holds the answers, if that was in the last minutes.
	Flushed time.Time `json:"flushed,omitzero"`
	Held    *Hold     `json:"held,omitempty"`
}

// Hold tells that the API does not answer, because a write waits for a disk.
type Hold struct {
	Seconds float64 `json:"seconds"` // for which it has waited
	Why     string  `json:"why"`
}

// SetSynchronous tells how to turn the synchronous copy on.
const SetSynchronous = "write `replica: {synchronous: true}` under `candidate:` " + InConfig + ", then `sudo systemctl reload relevo`"

// Failover tells whether a standby could take over now if the master were lost.
type Failover struct {
	Possible bool     `json:"possible"`
	To       string   `json:"to,omitempty"`  // the standby that would be promoted
	Why      []string `json:"why,omitempty"` // why it is not possible
	// Manual means that an operator could promote To, and that the owner has accepted that. Possible is false then.
	Manual bool `json:"manual,omitempty"`
	// Pair is set if the cluster has a single voter and a tiebreaker.
	Pair *Pair `json:"pair,omitempty"`
}

// How to set a tiebreaker up, and what the owner should know before that.
const (
	TiebreakerSteps = "on both hosts, write `tiebreaker: gateway` " + InConfig + ", then `sudo systemctl reload relevo`"
	TiebreakerTerms = "The router then breaks the tie, which is safe if two hosts that both reach it also hear each other. " +
		"The price: if only one host boots after a blackout, it waits for the other, or for you"
)

// Pair describes two hosts that fail over by a tiebreaker.
type Pair struct {
	Tiebreaker string `json:"tiebreaker"`
	Armed      bool   `json:"armed"`             // the standby takes over if the master is lost
	Partner    string `json:"partner,omitempty"` // the other host, while there is a bond with it
	Why        string `json:"why,omitempty"`     // it is not armed; "" = that is about to change, or depends on the standby
	// Obstacle is the kind of Why; "" = a wrong setting, or the standby's doubt that the master is lost.
	Obstacle PairObstacle `json:"obstacle,omitempty"`
	// Stranded means that the master waits for Partner, which may have taken over.
	Stranded bool `json:"stranded,omitempty"`
}

// PairObstacle is a kind of reason for which two hosts have no bond.
type PairObstacle string

// The obstacles.
const (
	PairNoTiebreaker     PairObstacle = "no-tiebreaker"
	PairCannotAsk        PairObstacle = "cannot-ask"
	PairTiebreakerSilent PairObstacle = "tiebreaker-silent"
	PairIsolated         PairObstacle = "isolated"
	PairAsynchronous     PairObstacle = "asynchronous"
)

// Survival tells whether the cluster would survive its master. Unlike [Failover], it rests only on what the master,
// its successor and the voters have just said of themselves.
type Survival struct {
	Proven  bool   `json:"proven"`
	Missing string `json:"missing,omitempty"` // the first reason why it is not
}

type Standby struct {
	Node   string       `json:"node"`
	Ready  bool         `json:"ready"`
	Why    string       `json:"why,omitempty"`    // why it is not ready
	Reason lease.Reason `json:"reason,omitempty"` // the code of Why
	// Revision is the newest one in its copy; LagRevisions is how many more the master has.
	Revision     *uint64 `json:"revision"`
	LagRevisions *uint64 `json:"lag_revisions"`
	// LagSeconds is how long ago the copy was last complete. FreshAt is the same as a time of
	// day.
	LagSeconds *float64  `json:"lag_seconds"`
	FreshAt    time.Time `json:"fresh_at,omitzero"`
	Priority   int       `json:"priority,omitempty"`
	Never      bool      `json:"never,omitempty"` // only a person promotes it
	Hot        bool      `json:"hot,omitempty"`   // its API server runs already, on the copy
	// Version of its control plane, such as v1.34.1+k3s1.
	Version string `json:"version,omitempty"`
	// Verified is the last comparison of its copy with the master's datastore; null = none yet.
	Verified *Verification `json:"verified,omitempty"`
	// Rehearsed is the last rehearsal of a promotion on it; null = none yet.
	Rehearsed *Rehearsal `json:"rehearsed,omitempty"`
	// NotRehearsed tells why no rehearsal has started the control plane with the present settings.
	NotRehearsed string `json:"not_rehearsed,omitempty"`
}

// VIP describes the virtual IP.
type VIP struct {
	Address   string   `json:"address"` // with the prefix length of its network
	Interface string   `json:"interface,omitempty"`
	Held      bool     `json:"held"`              // by Status.Node
	Holder    string   `json:"holder,omitempty"`  // the node that should hold it
	Missing   bool     `json:"missing,omitempty"` // the holder serves as the master, and does not have it
	Rival     string   `json:"rival,omitempty"`   // hardware address of another device that also answers for it
	Members   []string `json:"members,omitempty"` // other members that have the address, too
	// Outside names the network that the candidates are in, if the address is in none of theirs.
	Outside string `json:"outside,omitempty"`
	// Retained means that the last master has the address without the lease, for other services than the API.
	Retained bool `json:"retained,omitempty"`
	// Borrower names the standby that has it for these services, while no master answers for it.
	Borrower string `json:"borrower,omitempty"`
}

// Pause describes a pause of automatic promotion.
type Pause struct {
	Phase string    `json:"phase"` // paused, resuming
	By    string    `json:"by,omitempty"`
	Why   string    `json:"why,omitempty"`
	Since time.Time `json:"since,omitzero"`
}

// Removed tells who took a host out of the cluster.
type Removed struct {
	By  string    `json:"by,omitempty"`
	Why string    `json:"why,omitempty"`
	At  time.Time `json:"at"` // by the cluster's clock
	// Left means that a person had the host leave, on the host itself.
	Left bool `json:"left,omitempty"`
}

// Neighbour is another cluster. Its name is what it announces, and not verified.
type Neighbour struct {
	Cluster   string   `json:"cluster"`
	ClusterID string   `json:"cluster_id"`
	Nodes     []string `json:"nodes"` // the hosts that announce it, as far as known
	VIP       string   `json:"vip,omitempty"`
}

// Severity grades a problem.
type Severity string

const (
	// Critical means that the control plane or a service is down, or that no standby could take over.
	Critical Severity = "critical"
	// Warning means that everything works, but trouble is coming.
	Warning Severity = "warning"
)

// APIWorks is the value of [Master.API] while the API works.
const APIWorks = "ok"

// HasWorkingAPI reports whether there is a master whose API is known to work.
func (m *Master) HasWorkingAPI() bool { return m != nil && m.API == APIWorks }

// ServesAPI reports whether there is a master that can be asked about Kubernetes' objects.
func (m *Master) ServesAPI() bool { return m.HasWorkingAPI() && m.State == MasterServes }

// HasAPIFault reports whether there is a master whose API does not work or cannot be checked. [Master.APIFault] tells which.
func (m *Master) HasAPIFault() bool { return m != nil && m.API != "" && m.API != APIWorks }

// Problem is something that needs a person's attention.
type Problem struct {
	Severity Severity `json:"severity"`
	What     string   `json:"what"`          // one sentence
	Why      string   `json:"why,omitempty"` // the evidence
	Do       string   `json:"do,omitempty"`  // advice
	// Code and Values say the same to a program, such as the page.
	Code   Code   `json:"code,omitempty"`
	Case   Case   `json:"case,omitempty"`
	Values Values `json:"values,omitzero"`
	// Remedies says the same as Do, for an application or a namespace whose host has failed.
	Remedies Remedies `json:"remedies,omitempty"`
	// Host is the member that reports a problem of its own, if that is not the one that was asked.
	Host string `json:"host,omitempty"`
	// Incident is the host whose failure it belongs to, if that concerns services. See [Status.Incidents].
	Incident string `json:"incident,omitempty"`
	// Passes means that it normally ends by itself.
	Passes bool `json:"passes,omitempty"`
}

// FromReconciler reports whether a problem is about an application or a volume. Only a serving master knows those.
func (p Problem) FromReconciler() bool {
	return strings.HasPrefix(string(p.Code), "app-") || strings.HasPrefix(string(p.Code), "volume-")
}

// SomeOf lists the first names for a message, and counts the rest.
func SomeOf(names []string) string {
	const shown = 8
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// Members lists the hosts in the pool.
type Members struct {
	Members []Member `json:"members"` // by name
}

type Member struct {
	Node    string `json:"node"`
	Address string `json:"address"` // ip:port of its gossip
	Status  string `json:"status"`  // alive, failed, left, leaving
	Role    Role   `json:"role"`
	Voter   bool   `json:"voter"` // in the raft configuration
	// Waits means that this standby holds the term, and serves as soon as it may.
	Waits bool `json:"waits,omitempty"`
	// Reserve means that it may vote and has no vote: it gets one when another voter is needed.
	Reserve   bool   `json:"reserve,omitempty"`
	Arbiter   bool   `json:"arbiter"`          // leads the voters
	Candidate bool   `json:"candidate"`        // can run a control plane
	Server    bool   `json:"server,omitempty"` // root there is an admin
	Version   string `json:"version,omitempty"`
	// Since is when this agent saw the member change to Status.
	Since time.Time `json:"since,omitzero"`
	// Copy is the rough age of a standby's copy, as the member last gossiped.
	Copy CopyAge `json:"copy,omitempty"`
	// Conditions that hold, as the member last gossiped; the gravest first.
	Conditions []health.Type `json:"conditions,omitempty"`
	// DiskFailed is set if the member last gossiped that the disk with its data_dir has failed.
	DiskFailed bool `json:"disk_failed,omitempty"`
}

// CopyAge is the rough age of a standby's copy of the datastore. [Standby] has exact values.
type CopyAge string

const (
	CopyFresh CopyAge = "fresh" // it was complete a moment ago
	CopyLate  CopyAge = "late"  // complete more than 5 s ago, and more than half of max_lag
	CopyStale CopyAge = "stale" // complete more than max_lag ago, or missing: no automatic promotion
)

// Services lists what the cluster offers.
type Services struct {
	Services []Service `json:"services"`
	// Problems are mistakes in the sources of services, such as a faulty file.
	Problems []Problem `json:"problems"`
	// Backend announces and browses services: avahi, zeroconf, off; "" = none at the moment.
	Backend string `json:"backend,omitempty"`
}

// Service is one service in the terms of DNS-SD.
type Service struct {
	Name      string    `json:"name"` // instance name, as others see it
	Type      string    `json:"type"` // _http._tcp
	Node      string    `json:"node,omitempty"`
	Host      string    `json:"host,omitempty"`
	Addresses []string  `json:"addresses"`
	Port      int       `json:"port"`
	TXT       []string  `json:"txt,omitempty"`
	Origin    string    `json:"origin"`         // agent, file, kubernetes, cloudy, domain; browsed (seen on the LAN)
	Since     time.Time `json:"since,omitzero"` // since when Health is as it is

	Description string `json:"description,omitempty"`
	// Wanted is the configured name, if that was taken or too long.
	Wanted string `json:"wanted_name,omitempty"`
	// Health is ok, unchecked, checking, failing (then it is not announced) or refused (it
	// cannot be announced); "" = not known. Why gives the reason, or a remark.
	Health string `json:"health,omitempty"`
	Why    string `json:"why,omitempty"`
	// Domain is the cluster that offers it, "" = this one; MicroCloud is its micro-cloud in
	// Cloudy.
	Domain     string `json:"domain,omitempty"`
	MicroCloud string `json:"micro_cloud,omitempty"`
	// Public services are marked for the community to see.
	Public bool `json:"public,omitempty"`
	// Published services are seen by other domains.
	Published bool `json:"published,omitempty"`
	// DNSName is its name below .internal, while it lives.
	DNSName string `json:"dns_name,omitempty"`
	// URLs has one entry for each of its host names in .local: the URL of a web page, else name:port.
	URLs []string `json:"urls,omitempty"`
}

// Health lists what the members report about themselves.
type Health struct {
	Nodes []NodeHealth `json:"nodes"` // by name
}

// NodeHealth holds the report of one node and the conditions that follow from it.
type NodeHealth struct {
	Node       string             `json:"node"`
	Report     *health.Report     `json:"report"` // null if none came
	Conditions []health.Condition `json:"conditions,omitempty"`
	Why        string             `json:"why,omitempty"` // why there is no report
	// Gossiped are the conditions that the node last gossiped. They are also known when the
	// node does not answer.
	Gossiped []health.Type `json:"gossiped,omitempty"`
	Role     Role          `json:"role,omitempty"`
	Status   string        `json:"status,omitempty"` // in the pool: alive, failed, left
	// Since is when the pool gave up a node that has failed, which is also the least age of Gossiped; zero = not known.
	Since time.Time `json:"since,omitzero"`
	// LagSeconds is how far the copy of a standby is behind; null on other nodes.
	LagSeconds *float64 `json:"lag_seconds,omitempty"`
}

// Days has the last day of each member that answers.
type Days struct {
	Step      float64               `json:"step_seconds"`       // between two points
	EarlyStep float64               `json:"early_step_seconds"` // the same in [health.Day.Early]
	Nodes     map[string]health.Day `json:"nodes"`
}

// History lists the changes of master.
type History struct {
	Changes []Change `json:"changes"` // newest first
	// Losses lists the hosts whose pods relevo failed over, newest first.
	Losses []HostLoss `json:"losses,omitempty"`
	// Moves lists the last ones of each application and protected namespace, likewise.
	Moves []Move `json:"moves,omitempty"`
	// Gaps names those of the three lists that are not known now, or not in full.
	Gaps []Gap `json:"gaps,omitempty"`
}

type Change struct {
	Term      uint64    `json:"term"`
	Holder    string    `json:"holder"`
	Previous  string    `json:"previous,omitempty"`
	At        time.Time `json:"at"`
	Automatic bool      `json:"automatic"`
	By        string    `json:"by,omitempty"` // the person who ordered it
	Reason    string    `json:"reason"`
	Notes     []string  `json:"notes,omitempty"` // the evidence for the decision
	// Released means that Previous gave its term back. Otherwise it fell silent, and FailedAt is when it was
	// last heard; zero = not known.
	Released bool      `json:"released,omitempty"`
	FailedAt time.Time `json:"failed_at,omitzero"`
	// ServedAt is when the API of Holder worked; zero = it has not said so.
	ServedAt time.Time `json:"served_at,omitzero"`
	// Lossless means that Holder began to serve with every write that the API had acknowledged.
	Lossless bool `json:"lossless,omitempty"`
	// Steps of the takeover, if the answering agent knows them.
	Steps []Step `json:"steps,omitempty"`
}

// Step of a takeover.
type Step struct {
	Name    string  `json:"name"`
	Seconds float64 `json:"seconds"`
	Error   string  `json:"error,omitempty"`
}
