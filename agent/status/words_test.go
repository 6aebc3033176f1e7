package status

import (
	"context"
	"fmt"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestWords checks that people read neither routes nor names of phases.
func TestWords(t *testing.T) {
	for _, tt := range []struct{ got, want string }{
		{whyNoAnswer("pi1", fmt.Errorf("/v1/summary on pi1: %w", context.DeadlineExceeded)).Error(), "pi1 does not answer within 1.5s"},
		{describeChange(api.MasterStarting), "it is being promoted"},
		{describeChange(api.MasterStopping), "it stops its control plane and gives its term back"},
	} {
		if tt.got != tt.want {
			t.Errorf("%q, want %q", tt.got, tt.want)
		}
	}
}
