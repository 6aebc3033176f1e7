package cluster

import "relevo.dev/relevo/agent/cluster/gossip"

// Release is the number of this release. The hosts of a cluster may differ by one release, and no more. Unlike the
// version, which is chosen by whoever builds the package, this number has an order.
const Release = 9

// IsTooOld reports whether a member runs a release that this one cannot work with.
func IsTooOld(m gossip.Member) bool {
	if m.Tags[TagVersion] == "" { // its tags are not known
		return false
	}
	release := TagNumber(m.Tags[TagRelease])
	if release == 0 && m.Tags[TagBorrows] != "" {
		release = 8 // the first that sets TagBorrows, and the last without TagRelease
	}
	return release < Release-1
}
