package kube

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// StatusError is the Status object with which the API server refuses a request.
type StatusError struct {
	Code    int
	Reason  string
	Message string
	Details struct {
		Causes []struct{ Field, Message string }
	}
}

func (e *StatusError) Error() string {
	return cmp.Or(e.Message, e.Reason, http.StatusText(e.Code))
}

// maxStatus limits a Status, in bytes. One may quote the object that was refused.
const maxStatus = 4 << 20

// statusOf reads an unsuccessful response. That of a proxy, or for an unknown path, is not a Status.
func statusOf(res *http.Response) *StatusError {
	body, _ := io.ReadAll(io.LimitReader(res.Body, maxStatus)) // the code is enough if the body is cut off
	status := &StatusError{}
	if err := json.Unmarshal(body, status); err != nil {
		status.Message = "the API server responded with " + res.Status
		if text := strings.TrimSpace(string(body)); text != "" {
			status.Message += ": " + sanitize.Printable(sanitize.Cut(text, 200))
		}
	}
	status.Code = res.StatusCode
	return status
}

func hasCode(err error, code int) bool {
	var status *StatusError
	return errors.As(err, &status) && status.Code == code
}

// IsNotFound reports whether the object or its kind does not exist.
func IsNotFound(err error) bool { return hasCode(err, http.StatusNotFound) }

// IsUnauthorized reports whether the API server did not accept the credentials.
func IsUnauthorized(err error) bool { return hasCode(err, http.StatusUnauthorized) }

// IsForbidden reports whether a rule of the cluster refused the request.
func IsForbidden(err error) bool { return hasCode(err, http.StatusForbidden) }

// IsConflict reports whether the request collided with another change of the object.
func IsConflict(err error) bool { return hasCode(err, http.StatusConflict) && !IsAlreadyExists(err) }

// IsAlreadyExists reports whether the name of a new object is taken.
func IsAlreadyExists(err error) bool {
	var status *StatusError
	return errors.As(err, &status) && status.Reason == "AlreadyExists"
}
