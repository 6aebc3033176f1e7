package peer

import (
	"errors"
	"fmt"
	"testing"
)

// TestStatusError: a refusal is shown in the words of the host that refuses.
func TestStatusError(t *testing.T) {
	for want, e := range map[string]StatusError{
		"n2 says: n4 is alive":                         {"n2", "/v1/order", 503, "n4 is alive"},
		"/v1/order on n2: 503 Service Unavailable":     {"n2", "/v1/order", 503, ""},
		"/v1/order on n2: 403 Forbidden: who are you?": {"n2", "/v1/order", 403, "who are you?"},
	} {
		if got := e.Error(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestUnknown checks that an agent of an older release is told from one that is away.
func TestUnknown(t *testing.T) {
	if !Unknown(fmt.Errorf("x: %w", &StatusError{Status: 404})) || Unknown(&StatusError{Status: 503}) || Unknown(errors.New("no route to host")) || Unknown(nil) {
		t.Error("wrong")
	}
}
