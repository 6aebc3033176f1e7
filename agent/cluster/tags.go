package cluster

import (
	"maps"
	"slices"
	"strconv"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// Keys of the tags that a member gossips about itself. All its tags must fit into 512 bytes.
const (
	TagVersion       = "v" // of relevo
	TagPeerPort      = "p"
	TagCandidate     = "c"
	TagVoter         = "w" // it is allowed to vote, see WantsVote
	TagHasVote       = "o" // it has a vote now
	TagRenews        = "n" // its vote is suspended, and it wants a new one after the removal
	TagVolatileState = "f" // Directory.VolatileState: it must not be a server of raft
	TagRole          = "r"
	TagTerm          = "t"
	TagMachine       = "m"  // Directory.Machine
	TagAPI           = "a"  // address:port of the API, while this host serves it
	TagHealth        = "h"  // health.Digest of the conditions that hold
	TagCatalog       = "s"  // identifies the version of its list of services
	TagNotify        = "no" // flags and digests of package notify
	TagBackups       = "b"  // version of the expectation of package backup
	TagBackupKeys    = "bk" // digest of the generated keys for backups that it holds
	TagProblems      = "x"  // digest of what holds while it is off: some problems, and accept_manual_failover
	TagCloudy        = "y"  // address:port of this host in Cloudy's ring
	TagReplicaAge    = "l"  // api.CopyAge of a standby
	TagTrust         = "k"  // Roster.Version
	TagConfirms      = "q"  // ConfirmsOn or ConfirmsOff
	TagRelease       = "z"  // see Release
	TagAbsence       = "g"  // its planned Absence
	TagProcess       = "i"  // differs with each start of the agent
	TagDomains       = "d"  // digests of its peerings, and of its lists from other domains
	TagServer        = "j"  // it is a server of a restricted cluster
	TagIngress       = "u"  // it has a pod of the ingress that serves; package spread sets it

	TagDiskFailed = "e" // see DiskFailed
)

// Values of TagConfirms: whether candidate.replica.synchronous is set.
const (
	ConfirmsOff = "0"
	ConfirmsOn  = "1"
)

// tags holds the tags that components have set.
type tags struct {
	mu     sync.Mutex // also held while gossiping, so that older tags cannot overwrite newer ones
	values map[string]string
}

// SetTag sets one of this host's gossip tags on behalf of a component; "" removes the tag. It does not wait for gossip.
func (d *Directory) SetTag(key, value string) {
	d.tags.mu.Lock()
	same := d.tags.values[key] == value
	if d.tags.values == nil {
		d.tags.values = map[string]string{}
	}
	d.tags.values[key] = value
	d.tags.mu.Unlock()
	if !same {
		d.GossipTags()
	}
}

// Tag returns the value that a component has set with [Directory.SetTag].
func (d *Directory) Tag(key string) string {
	d.tags.mu.Lock()
	defer d.tags.mu.Unlock()
	return d.tags.values[key]
}

// GossipTags gossips the present state of this host, if it has changed. It does not wait.
func (d *Directory) GossipTags() {
	if d.Pool == nil { // the pool is not open yet, and will start with the result of Tags
		return
	}
	d.tags.mu.Lock()
	defer d.tags.mu.Unlock()
	if err := d.Pool.SetTags(d.buildTags()); err != nil {
		d.WarnOnce("tags not gossiped", err)
	}
}

// Tags returns the gossip tags that describe this host. Tags that do not apply are left out.
func (d *Directory) Tags() map[string]string {
	d.tags.mu.Lock()
	defer d.tags.mu.Unlock()
	return d.buildTags()
}

// buildTags combines the tags that components have set with the tags for this host's state. The caller holds d.tags.mu.
func (d *Directory) buildTags() map[string]string {
	tags := map[string]string{
		TagVersion:  d.Version,
		TagRelease:  strconv.Itoa(Release),
		TagPeerPort: strconv.Itoa(d.Config.Peer.Port),
		TagRole:     string(d.Role()),
		TagMachine:  d.MachineTag(),
		TagHealth:   d.tags.values[TagHealth],
		TagCatalog:  d.tags.values[TagCatalog],
	}
	for key, value := range d.tags.values {
		if value != "" {
			tags[key] = value
		}
	}
	if d.Role() != api.RoleStandby {
		delete(tags, TagReplicaAge)
	}
	if d.Config.Candidate != nil {
		tags[TagCandidate] = "1"
	}
	if d.Identity != nil && d.Identity.Restricted() && d.Identity.Rank() == peer.Server {
		tags[TagServer] = "1"
	}
	if d.WantsVote() {
		tags[TagVoter] = "1"
	}
	if d.Quorum != nil && d.IsVoter(d.Config.Node) {
		tags[TagHasVote] = "1"
	}
	if d.Quorum != nil && d.Quorum.Suspended() {
		tags[TagRenews] = "1"
	}
	if d.VolatileState {
		tags[TagVolatileState] = "1"
	}
	if endpoint := d.Endpoint(); endpoint != "" && d.Phase() == lease.Master {
		tags[TagAPI] = endpoint
	}
	if term := d.Term.Load(); term > 0 {
		tags[TagTerm] = strconv.FormatUint(term, 10)
	}
	if version := d.Roster().Version; version > 0 {
		tags[TagTrust] = strconv.FormatUint(version, 10)
	}
	return tags
}

// MachineTag returns the gossip tag that identifies this host's hardware, whatever the host's name is.
func (d *Directory) MachineTag() string { return strconv.FormatUint(d.Machine, 16) }

// guestTags lists what a guest may say of itself.
var guestTags = []string{TagVersion, TagRelease, TagPeerPort, TagMachine, TagHealth, TagCatalog, TagCloudy, TagTrust, TagNotify, TagAbsence}

// serverTags lists what only a server may say of itself.
var serverTags = []string{TagServer, TagCandidate, TagAPI, TagReplicaAge, TagBackupKeys}

// TrimTags drops the tags that a host's rank does not allow. A guest keeps only guestTags, and the role of a guest.
func (d *Directory) TrimTags(node string, tags map[string]string) map[string]string {
	switch d.Port.Rank(node) {
	case peer.Server:
		return tags
	case peer.Member:
		return withoutServerTags(tags)
	}
	trimmed := map[string]string{TagRole: string(api.RoleGuest)}
	for _, key := range guestTags {
		if v, ok := tags[key]; ok {
			trimmed[key] = v
		}
	}
	return trimmed
}

func withoutServerTags(tags map[string]string) map[string]string {
	claimsRole := tags[TagRole] == string(api.RoleMaster) || tags[TagRole] == string(api.RoleStandby)
	if !claimsRole && !slices.ContainsFunc(serverTags, func(key string) bool { return tags[key] != "" }) {
		return tags
	}
	trimmed := maps.Clone(tags)
	for _, key := range serverTags {
		delete(trimmed, key)
	}
	if claimsRole {
		trimmed[TagRole] = string(api.RoleMember)
	}
	return trimmed
}

// Conditions returns the conditions that a member gossiped last. A digest that cannot be read counts
// as none.
func Conditions(m gossip.Member) []health.Type {
	digest, err := health.ParseDigest(m.Tags[TagHealth])
	if err != nil {
		return nil
	}
	return digest.Types
}

// ServesIngress reports whether a member gossips [TagIngress].
func ServesIngress(m gossip.Member) bool { return m.Tags[TagIngress] != "" }

// TagNumber parses the decimal number in a tag's value. It returns 0 if there is none.
func TagNumber(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}
