package spread

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
)

// traefikOn returns a pod that redirects all plain requests, and serves one host by HTTPS.
func traefikOn(t *testing.T, node, host string) (pod ingressPod) {
	plain := httptest.NewServer(http.RedirectHandler("https://elsewhere/", http.StatusMovedPermanently))
	t.Cleanup(plain.Close)
	secure := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != host {
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(secure.Close)
	text := fmt.Sprintf(`{"spec": {"nodeName": %q, "containers": [{"ports": [{"name": "web", "containerPort": %d}, {"name": "websecure", "containerPort": %d}]}]},
		"status": {"podIP": "127.0.0.1"}}`, node, plain.Listener.Addr().(*net.TCPAddr).Port, secure.Listener.Addr().(*net.TCPAddr).Port)
	if err := json.Unmarshal([]byte(text), &pod); err != nil {
		t.Fatal(err)
	}
	return pod
}

func TestMissingRoute(t *testing.T) {
	var starting ingressPod
	starting.Spec.NodeName = "n4"
	all := []ingressPod{traefikOn(t, "n1", "wiki.lan"), traefikOn(t, "n2", "wiki.lan"), traefikOn(t, "n3", "none"), starting}
	routes := []route{{"https", "broken.lan", "/"}, {"http", "wiki.lan", "/a"}, {"https", "wiki.lan", "/a"}}
	for node, want := range map[string]string{"n2": "", "n3": "wiki.lan/a", "n4": "wiki.lan/a", "without a pod": ""} {
		if got := missingRoute(t.Context(), all, node, routes); got != want {
			t.Errorf("%s lacks %q, want %q", node, got, want)
		}
	}
}

func TestMissingRoutesHoldUpOnlyForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w routesWait
		for _, check := range []struct {
			after time.Duration
			want  string
		}{{0, api.FindingWrong}, {time.Minute, api.FindingWrong}, {time.Minute, api.FindingWarning}, {time.Hour, api.FindingWrong}} {
			time.Sleep(check.after)
			if got := w.findings("n2", "wiki.lan/"); got[0].Result != check.want {
				t.Errorf("after %v more: %+v", check.after, got)
			}
		}
		if got := w.findings("n2", ""); got != nil {
			t.Errorf("with its routes: %+v", got)
		}
	})
}
