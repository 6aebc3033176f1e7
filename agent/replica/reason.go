package replica

import (
	"cmp"
	"errors"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/files"
)

// paramReasons is the parameter by which a standby asks for frame.reason in its heartbeats. Release 9 reads this, and
// sends no code without it.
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
		return cmp.Or(refusal.reason, lease.ReasonOther)
	}
	return files.ReasonOf(err)
}
