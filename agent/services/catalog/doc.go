// Package catalog keeps the list of services that the cluster offers, the same on every member.
//
// In come this member's own services: its sources declare them with [Catalog.Set], one source
// for each origin, independent of the others. In come also the lists of the other members,
// which [Catalog.Run] fetches through [Config].Fetch. Out go the combined list ([Catalog.All]),
// this member's list for the others ([Catalog.Answer]), and its short tag ([Catalog.Tag]).
//
// The agent gossips the tag. A member that sees a new tag fetches the list from its owner. As
// long as nothing changes nothing is sent, except for a request of some hundred bytes every few
// minutes, which finds changes that gossip may have lost.
//
//	entry.go     an entry, and the limits for entries from the network
//	catalog.go   this member's own entries, and the combined list
//	wire.go      the tag, and the list as it is sent
//	exchange.go  when to ask which member
//
// The package touches neither files nor the network itself. Members are authenticated, but may
// be faulty: everything they send is limited in number and size before it is kept.
package catalog
