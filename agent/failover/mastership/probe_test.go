package mastership

import "testing"

func TestValidEndpoint(t *testing.T) {
	for s, ok := range map[string]bool{"10.0.0.1:6443": true, "[fd00::1]:6443": true, "": false, "example.org:1": false, "10.0.0.1:6443/x?y": false,
		"0.0.0.0:1": false, "224.0.0.1:5": false, "10.0.0.1:99999": false, "user@10.0.0.1:1": false, "10.0.0.1:1#": false} {
		if err := validateEndpoint(s); (err == nil) != ok {
			t.Errorf("%q: %v", s, err)
		}
	}
}
