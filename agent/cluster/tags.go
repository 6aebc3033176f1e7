package cluster

import (
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/health"
)

// Tags that a member gossips of itself; all together have 512 bytes.
const (
	TagVersion   = "v" // of relevo
	TagPeerPort  = "p"
	TagCandidate = "c"
	TagVoter     = "w"
	TagRenews    = "n" // its vote is taken away, and it will want another one
	TagForgets   = "f" // its state lies in memory: it must not be a server of raft
	TagRole      = "r"
	TagTerm      = "t"
	TagMachine   = "m" // Directory.Machine
	TagAPI       = "a" // address:port of the API, while this host serves it
	TagHealth    = "h" // health.Digest of the conditions that hold
	TagCatalog   = "s" // names the list of this host's services
	TagCloudy    = "y" // address:port of this host in Cloudy's ring
	TagCopy      = "l" // api.CopyAge of a standby
	TagTrust     = "k" // Roster.Version
	TagDomains   = "d" // names its peerings, and the lists that it has from other domains
)

// guestTags lists what a guest may say of itself.
var guestTags = []string{TagVersion, TagPeerPort, TagMachine, TagHealth, TagCatalog, TagCloudy, TagTrust}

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
