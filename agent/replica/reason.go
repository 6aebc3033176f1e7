package replica

import (
	"errors"
	"strings"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/files"
)

// paramReasons is the parameter by which a standby asks for frame.reason in its heartbeats. A standby of release 8 does
// not send it, and would refuse a frame with that field.
const paramReasons = "reasons"

// refusalError is the master's answer to a request that it did not serve.
type refusalError struct {
	text   string
	reason lease.Reason // "" if the master sent no code
}

func (e *refusalError) Error() string { return e.text }

// identityReason returns the code of an error from mirroring the identity, or "" for nil.
func identityReason(err error) lease.Reason {
	var refusal *refusalError
	switch {
	case err == nil:
		return ""
	case errors.As(err, &refusal):
		return masterReason(refusal.reason, refusal.text)
	}
	return files.ReasonOf(err)
}

// masterReason returns the code that the master sent with an error. A master of release 8 sends only the text, from
// which the code is then derived.
func masterReason(sent lease.Reason, text string) lease.Reason {
	switch {
	case sent != "":
		return sent
	case strings.Contains(text, "it is not below "):
		return lease.ReasonIdentityOutside
	case strings.Contains(text, "which is not part of the identity"):
		return lease.ReasonIdentityLink
	}
	return lease.ReasonOther
}
