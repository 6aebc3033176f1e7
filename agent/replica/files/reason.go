package files

import (
	"errors"
	"net/http"

	"relevo.dev/relevo/agent/lease"
)

// The errors that an operator can correct.
var (
	errOutside     = errors.New("it is not below the identity in this host's configuration")
	errLinkOutside = errors.New("not part of the identity")
	errIncomplete  = errors.New("the identity on the master is incomplete")
)

// ReasonOf returns the code of an error of this package.
func ReasonOf(err error) lease.Reason {
	switch {
	case errors.Is(err, errOutside):
		return lease.ReasonIdentityOutside
	case errors.Is(err, errLinkOutside):
		return lease.ReasonIdentityLink
	case errors.Is(err, errIncomplete):
		return lease.ReasonIdentityMissing
	}
	return lease.ReasonOther
}

// ReasonHeader is the HTTP header that carries the code of the error when the master cannot list its identity.
const ReasonHeader = "Relevo-Reason"

// respondListingFailed answers a standby's request with the text and the code of the listing's error.
func respondListingFailed(w http.ResponseWriter, err error) {
	w.Header().Set(ReasonHeader, string(ReasonOf(err)))
	http.Error(w, err.Error(), http.StatusServiceUnavailable)
}
