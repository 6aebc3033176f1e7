package cluster

import (
	"strconv"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// Tags that a member gossips of itself; all together have 512 bytes.
const (
	TagVersion   = "v" // of relevo
	TagPeerPort  = "p"
	TagCandidate = "c"
	TagVoter     = "w" // it may vote
	TagHasVote   = "o" // it is one of the few that do; an older release has none
	TagRenews    = "n" // its vote is taken away, and it will want another one
	TagForgets   = "f" // its state lies in memory: it must not be a server of raft
	TagRole      = "r"
	TagTerm      = "t"
	TagMachine   = "m"  // Directory.Machine
	TagAPI       = "a"  // address:port of the API, while this host serves it
	TagHealth    = "h"  // health.Digest of the conditions that hold
	TagCatalog   = "s"  // names the list of this host's services
	TagNotify    = "no" // its part in notifications, and whether it starts
	TagCloudy    = "y"  // address:port of this host in Cloudy's ring
	TagCopy      = "l"  // api.CopyAge of a standby
	TagTrust     = "k"  // Roster.Version
	TagConfirms  = "q"  // ConfirmsOn or ConfirmsOff; an older release has none
	TagRestarts  = "b"  // the deadline of HostReboots, for older releases
	TagAbsence   = "g"  // its planned Absence
	TagProcess   = "i"  // differs with each start of the agent
	TagDomains   = "d"  // names its peerings, and the lists that it has from other domains

	TagDiskFailed = "e" // see DiskFailed
)

// NotifyFlagStopping stands in TagNotify for Absence.Begun, for older releases.
const NotifyFlagStopping = "x"

// Values of TagConfirms: whether candidate.replica.synchronous is set.
const (
	ConfirmsOff = "0"
	ConfirmsOn  = "1"
)

// tags holds the tags that components have set.
type tags struct {
	mu  sync.Mutex // also held while they are gossiped, or the older ones could come last
	set map[string]string
}

// SetTag gossips a tag that only its component knows; "" takes it away. It does not wait.
func (d *Directory) SetTag(key, value string) {
	d.tags.mu.Lock()
	same := d.tags.set[key] == value
	if d.tags.set == nil {
		d.tags.set = map[string]string{}
	}
	d.tags.set[key] = value
	d.tags.mu.Unlock()
	if !same {
		d.GossipTags()
	}
}

// GossipTags gossips the present state of this host, if it has changed. It does not wait.
func (d *Directory) GossipTags() {
	if d.Pool == nil { // it begins with Tags
		return
	}
	d.tags.mu.Lock()
	defer d.tags.mu.Unlock()
	if err := d.Pool.SetTags(d.ownTags()); err != nil {
		d.WarnOnce("tags not gossiped", err)
	}
}

// Tags returns the gossip tags that describe this host. Tags that do not apply are left out.
func (d *Directory) Tags() map[string]string {
	d.tags.mu.Lock()
	defer d.tags.mu.Unlock()
	return d.ownTags()
}

func (d *Directory) ownTags() map[string]string {
	t := map[string]string{TagVersion: d.Version, TagPeerPort: strconv.Itoa(d.Config.Peer.Port), TagRole: string(d.Role()), TagMachine: d.MachineTag(),
		TagHealth: d.tags.set[TagHealth], TagCatalog: d.tags.set[TagCatalog]}
	for key, value := range d.tags.set {
		if value != "" {
			t[key] = value
		}
	}
	if d.Role() != api.RoleStandby {
		delete(t, TagCopy)
	}
	if d.Config.Candidate != nil {
		t[TagCandidate] = "1"
	}
	if d.WantsVote() {
		t[TagVoter] = "1"
	}
	if d.Quorum != nil && d.IsVoter(d.Config.Node) {
		t[TagHasVote] = "1"
	}
	if d.Quorum != nil && d.Quorum.Suspended() {
		t[TagRenews] = "1"
	}
	if d.Forgets {
		t[TagForgets] = "1"
	}
	if e := d.Endpoint(); e != "" && d.Phase() == lease.Master {
		t[TagAPI] = e
	}
	if n := d.Term.Load(); n > 0 {
		t[TagTerm] = strconv.FormatUint(n, 10)
	}
	if n := d.Roster().Version; n > 0 {
		t[TagTrust] = strconv.FormatUint(n, 10)
	}
	return t
}

// MachineTag returns the gossip tag that identifies this machine, whatever its name is.
func (d *Directory) MachineTag() string { return strconv.FormatUint(d.Machine, 16) }

// guestTags lists what a guest may say of itself.
var guestTags = []string{TagVersion, TagPeerPort, TagMachine, TagHealth, TagCatalog, TagCloudy, TagTrust, TagNotify, TagAbsence}

// TrimTags drops the tags of a guest that claim more than a guest is.
func (d *Directory) TrimTags(node string, tags map[string]string) map[string]string {
	if !d.Port.Guest(node) {
		return tags
	}
	out := map[string]string{TagRole: string(api.RoleGuest)}
	for _, t := range guestTags {
		if v, ok := tags[t]; ok {
			out[t] = v
		}
	}
	return out
}

// Conditions returns the conditions that a member gossiped last. A digest that cannot be read counts
// as none.
func Conditions(m gossip.Member) []health.Type {
	g, err := health.ParseDigest(m.Tags[TagHealth])
	if err != nil {
		return nil
	}
	return g.Types
}

// TagNumber reads the number in a tag; 0 = there is none.
func TagNumber(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}
