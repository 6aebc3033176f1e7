//go:build !mutants

package membership

// These protections can be switched off in a test build (-tags mutants), as in agent/lease/controls.go.
const (
	offGoodbye     = false // gossip is enough for a member to count as left
	offDeclaration = false // gossip is enough to give a member a vote, or to take it
	offPromises    = false // a host votes with an older copy of its vote
	offAbsence     = false // gossip is enough for a voter to count as lost
	offHearing     = false // a host that votes alone goes on although a member is there and has not answered
	offAddress     = false // a host that has booted does not ask at the virtual IP whether it was removed
)
