package api

import "errors"

// APIFault tells why the API of a master is not known to work. It is zero if the API works, or was not asked yet.
type APIFault struct {
	Code APIFaultCode `json:"code"`
	Unit string       `json:"unit,omitempty"` // for APIStopped
}

// APIFaultCode is the kind of an [APIFault].
type APIFaultCode string

// The kinds.
const (
	APIFailing   APIFaultCode = "failing"
	APIUnchecked APIFaultCode = "unchecked" // relevo cannot tell whether the API works
	APIStopped   APIFaultCode = "stopped"   // an operator has stopped a unit
)

// Describe returns the end of a sentence about the API.
func (f APIFault) Describe(why string) string {
	if f.Code == APIUnchecked {
		return "is " + why
	}
	return "does not work: " + why
}

// Failure is the body of every response that reports an error.
type Failure struct {
	Error string      `json:"error"`
	Code  FailureCode `json:"code,omitempty"`
}

// codedError is a [Failure] as an error, on either side of the socket.
type codedError struct {
	message string
	code    FailureCode
}

func (e codedError) Error() string { return e.message }

// FailureCode is the kind of a [Failure].
type FailureCode string

// The kinds.
const (
	FailureOther       FailureCode = "other"
	FailureUnsupported FailureCode = "unsupported" // the agent does not know the request, or has no dry run for it
	FailureLoginOver   FailureCode = "login-over"
)

// FailureOf returns the kind of an error.
func FailureOf(err error) FailureCode {
	if e, ok := errors.AsType[codedError](err); ok && e.code != "" {
		return e.code
	}
	var remote interface{ FailureCode() string } // the refusal of another agent
	if errors.As(err, &remote) && remote.FailureCode() != "" {
		return FailureCode(remote.FailureCode())
	}
	return FailureOther
}

// Unsupported returns an error of the kind [FailureUnsupported].
func Unsupported(message string) error { return codedError{message, FailureUnsupported} }
