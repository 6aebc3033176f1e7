// Package peer authenticates the agents of a cluster to each other and carries everything that
// they say to each other, over one port.
//
// It knows the cluster's CA, this host's certificate, and the [Rules] that the members agreed
// on: which keys are members', which names were removed, which CAs are trusted. It touches the
// trust directory, the file of gossip keys, and the network. It decides nothing about the
// cluster: who may join, why a node was removed, and what each [Rank] may ask come from the functions
// in [PortConfig].
//
// Data comes in as requests to PortConfig.Handler, as raft connections through [Port.RaftLayer],
// and as connections of people's programs through [Port.Clients]. It goes out through
// [Port.PostJSON], [Port.Do] and RaftLayer.Dial. Both sides use TLS 1.3 with certificates; ALPN
// tells the protocols apart. The sender of a request is the node that its certificate names,
// whatever the message claims.
//
// # Time
//
// Boards without a clock battery boot in 1970, or at the moment of their last shutdown, and learn
// the time later or never. A wrong time server puts all of them into 2099 at once. So no
// certificate begins after its CA does, and verification corrects the local clock in one way: a
// clock that stands before this host's own certificate began is surely wrong, and counts as that
// moment.
//
// A certificate ends a year after its issue and is renewed long before. Its end counts only if
// the [Rules] do not name its key: a member whose key all know is accepted until it is removed,
// whatever the clocks say. So no clock can lock members out, and a board that was switched off
// for years can come back.
//
// # Joining
//
// See [ProtoJoin] and [Token].
//
// # Files
//
//	pki/ca.crt      the CAs that this host trusts, the one that issues first
//	pki/ca.key      their keys; only on servers
//	pki/node.crt    this host's certificate
//	pki/node.key    its key
//	pki/join.key    the key while this host has no certificate yet
//	gossip.key      32 bytes in base64 for the gossip pool; several lines while the key is rotated
package peer
