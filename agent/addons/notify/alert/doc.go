// Package alert decides what is sent and by which member. It is pure: no I/O, no clock, no goroutine.
//
//	elect.go    which member is the sender
//	cause.go    groups the problems of a status by cause, and tells how long each may last
//	watcher.go  turns a series of observations into beginnings, flapping and endings
//	failover.go finds the failovers that were not reported yet, and describes them
//	incident.go holds a message back while services return
//	followup.go limits an incident to two messages
//	words.go    rewords problems for a reader who is at no host
//	message.go  the text of a notification
//	ledger.go   what was reported and what awaits delivery; every member has a replica
//
// Durations come from the sender's monotonic clock and stay in its memory. A new sender starts them again, so a
// handover can delay a message, and a wrong time of day decides nothing.
package alert
