// Package avahi announces services by DNS-SD and finds those of other hosts. It works through
// avahi-daemon over D-Bus if that runs, and otherwise speaks multicast DNS itself. It knows
// nothing of the agent.
//
// [Announcements] do both. The caller declares everything that should be announced as one set
// ([Announcements.Publish]). They announce it, report the state of each service
// ([Announcements.Published]), and send nothing while nothing changes. The caller asks for types of
// services ([Announcements.Browse]), and gets a bounded list of those found ([Announcements.Found]).
// [Announcements.PublishHosts] declares host names that need no service.
//
//	service.go    which services can be announced
//	offers.go     turns the declared set into offers: valid services with unique names
//	hosts.go      host labels, and which of them another device has
//	plan.go       the steps from what is announced to what should be
//	names.go      names: cut, numbered, escaped, made printable
//	types.go      service types, and what people call them
//	entry.go      a found service, sanitized
//	found.go      all found services, bounded
//	announcements.go  the Announcements, and which backend works for them
//	bus.go        a connection to D-Bus
//	daemon.go     follows avahi-daemon as it starts, runs and stops
//	groups.go     announces through avahi-daemon
//	lookup.go     finds services through avahi-daemon
//	parking.go    which found services avahi-daemon need not watch
//	zeroconf.go   announces without avahi-daemon
//	grandcat.go   adapts the library for multicast DNS
//	rounds.go     finds services without avahi-daemon
//	responder.go  sends answers for host names and subtypes without avahi-daemon
//	probe.go      asks whether host labels are free without avahi-daemon
//	answers.go    builds the DNS records and packets for the responder
//	denials.go    says which types of records a host label lacks, with and without avahi-daemon
//	links.go      the interfaces and addresses to use without avahi-daemon
//
// Names and texts from the network are hostile. The package limits their number and length, and
// removes control characters before anybody sees them.
package avahi
