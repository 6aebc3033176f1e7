// Package peering has what two domains agree on and tell each other. It is pure: it has no clock, and opens
// neither files nor connections. Package domains does that.
//
//	invitation.go  the line with which a peering begins
//	book.go        the peerings of a domain, and how the books of its members become one
//	services.go    what a domain publishes
//	list.go        the signed list, and when it is refused
//	message.go     what goes over a connection
//
// # The exchange
//
// An agent calls an agent of the other domain. Both show a certificate that their CA issued for this peering.
// Then they take turns to send a [Message] for as long as the connection lasts, so only one of them has to
// be reachable. Each message but the first has a [List].
//
// A certificate alone gets no services: they are sent only to an agent that has shown a list which its CA
// signed for this connection. A board that was removed from its cluster gets no such list.
//
// # Time
//
// The clocks of two domains may be decades apart. So each message has a reading of its sender's clock, and the
// list that answers it ends [Life] after that reading. A list is numbered within its connection and is good
// on no other, so no counter has to be kept on a card.
package peering
