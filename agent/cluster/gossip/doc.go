// Package gossip takes part in the gossip between the hosts of a cluster. It knows which members
// there are, at which address, whether they are alive, and the few tags that every member tells all
// others. It wraps Serf.
//
// It touches the gossip port and one file with the members' addresses. It decides nothing about
// members: what to believe of their tags comes from [Config]. This host's tags go out through
// [Pool.SetTags]; what the others say comes in through [Pool.Members], after a signal on
// [Pool.Changes].
//
// # Coming back
//
// Serf's own snapshot file is not used: it is written while nothing changes, is not synced, and
// forgets failed members. Instead a small file keeps the address of every member that this host
// ever met. It is written when the set changes. Those addresses are tried for ever: within seconds
// while this host is alone, every minute if it knows members that it does not see. So a pool finds
// itself again after a power cut of all hosts, and its halves after any partition.
//
// # A new address
//
// If a host starts with another address than before, the others take it for a second host of that
// name until they notice that the old address is dead (some 10 s). It keeps joining until they
// have. A host that changes its address while it runs calls [Pool.Restart]: it leaves and comes
// back at once.
//
// # Two hosts of one name
//
// The first one stays and the others ignore the second. Every host that hears of it logs it, and
// [Pool.Err] returns it on the two hosts themselves. Serf's own solution, by which the second host
// ends itself, is off: nobody would learn the reason.
//
// A host with two addresses is not two hosts: [Config.MachineTag] and [Config.OwnAddr] tell.
package gossip
