package podspec

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

func workloadWith(t *testing.T, template string) (all Templates) {
	if err := json.Unmarshal([]byte("["+template+"]"), &all); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestPauseLimit(t *testing.T) {
	for probes, want := range map[string]time.Duration{
		``: 0,
		`"livenessProbe": {"tcpSocket": {"port": 1}}`:                                                               0,
		`"livenessProbe": {"httpGet": {"port": 1}}`:                                                                 16800 * time.Millisecond,
		`"livenessProbe": {"exec": {}, "failureThreshold": 1, "timeoutSeconds": 5}, "readinessProbe": {"exec": {}}`: 4 * time.Second,
		`"livenessProbe": {"exec": {}}, "readinessProbe": {"grpc": {}, "periodSeconds": 2}`:                         4 * time.Second,
	} {
		if got := workloadWith(t, `{"spec": {"containers": [{`+probes+`}]}}`).PauseLimit(); got != want {
			t.Errorf("%s: %v, want %v", probes, got, want)
		}
	}
}

func TestHostPaths(t *testing.T) {
	for _, c := range []struct {
		path             string
		readOnly, shared bool
		want             string
	}{{path: "/srv/a/", want: "/srv/a"}, {path: "/devices", want: "/devices"}, {path: "/run/media/usb", want: "/run/media/usb"},
		{path: "/dev/ttyUSB0"}, {path: "/srv/a", readOnly: true}, {path: "/srv/a", shared: true}} {
		all := workloadWith(t, fmt.Sprintf(`{"metadata": {"annotations": {%q: "%t"}}, "spec": {"containers": [{"volumeMounts": [{"name": "v", "readOnly": %t}]}],
			"volumes": [{"name": "v", "hostPath": {"path": %q}}]}}`, HostPathsShared, c.shared, c.readOnly, c.path))
		if got := strings.Join(all.HostPaths(), " "); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
