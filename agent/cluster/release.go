package cluster

import "relevo.dev/relevo/agent/cluster/gossip"

// Release is the number of this release. The hosts of a cluster may differ by one release, and no more. Unlike the
// version, which is chosen by whoever builds the package, this number has an order.
const Release = 10

// IsTooOld reports whether a member runs a release that this one cannot work with.
func IsTooOld(m gossip.Member) bool {
	tagsKnown := m.Tags[TagVersion] != ""
	return tagsKnown && TagNumber(m.Tags[TagRelease]) < Release-1
}
