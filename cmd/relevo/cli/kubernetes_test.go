package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/test/ports"
)

// TestKubernetesManifests checks that the manifests in docs/kubernetes are what the command
// prints.
func TestKubernetesManifests(t *testing.T) {
	for file, args := range map[string][]string{
		"reader.yaml":     nil,
		"conditions.yaml": {"--conditions", "--nodes", "pi1,pi2,pi3"},
	} {
		code, out, errs := relevo(t, nil, append([]string{"kubernetes", "rbac"}, args...)...)
		if code != ExitOK || errs != "" {
			t.Fatalf("%v: exit %d: %s", args, code, errs)
		}
		path := "../../../docs/kubernetes/" + file
		if *update {
			if err := os.WriteFile(path, []byte(out), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if out != string(want) {
			t.Errorf("%s is not what the command prints; `go test ./cmd/relevo -update` writes it anew", path)
		}
		dec := yaml.NewDecoder(strings.NewReader(out))
		n := 0
		for {
			var o struct {
				Kind  string `yaml:"kind"`
				Rules []struct {
					Resources []string `yaml:"resources"`
					Verbs     []string `yaml:"verbs"`
				} `yaml:"rules"`
			}
			if dec.Decode(&o) != nil {
				break
			}
			n++
			for _, r := range o.Rules {
				for _, v := range r.Verbs {
					reads := v == "get" || v == "list" || v == "watch"
					if !reads && (len(args) == 0 || r.Resources[0] != "nodes/status" && r.Resources[0] != "events") {
						t.Errorf("%s: %v may be %s", file, r.Resources, v)
					}
				}
			}
		}
		if want := 4 + len(args)*2/3; n != want {
			t.Errorf("%s has %d documents, want %d", file, n, want)
		}
	}
}

func TestKubernetesArguments(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"rbac", "-n", "Kube_System"}, `"Kube_System" is not a valid namespace`},
		{[]string{"rbac", "--nodes", "n1"}, "it works only together with --conditions"},
		{[]string{"rbac", "--conditions", "--nodes", "a]: {"}, "is not a valid Node name"},
		{[]string{"token", "--duration", "1m"}, "too short"},
		{[]string{"token", "-n", "a/b"}, "is not a valid namespace"},
		{[]string{"token", "--config", "/nowhere"}, "read the configuration"},
	} {
		if code, _, errs := relevo(t, nil, append([]string{"kubernetes"}, c.args...)...); code != ExitError || !strings.Contains(errs, c.want) {
			t.Errorf("%v: exit %d, %s", c.args, code, errs)
		}
	}
}

// TestTokenAdvice: only a missing account is mended by creating it.
func TestTokenAdvice(t *testing.T) {
	answering := func(code int) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }))
		t.Cleanup(s.Close)
		return s.URL
	}
	nobody := "http://" + ports.Loopback(t)
	const create, onMaster, kubectl = "relevo kubernetes rbac", "on the master", "kubectl create token relevo -n shop"
	for name, c := range map[string]struct {
		api  config.API
		want string
	}{
		"no account":            {config.API{URL: answering(http.StatusNotFound)}, create},
		"no permission":         {config.API{URL: answering(http.StatusForbidden)}, kubectl},
		"a former master":       {config.API{URL: nobody}, onMaster},
		"it never was a master": {config.API{URL: nobody, TokenFile: t.TempDir() + "/token"}, onMaster},
	} {
		for _, lifetime := range []time.Duration{0, time.Hour} {
			_, err := fetchServiceAccountToken(t.Context(), c.api, "shop", lifetime)
			for _, advice := range []string{create, onMaster, kubectl} {
				if err == nil || strings.Contains(err.Error(), advice) != (advice == c.want) {
					t.Errorf("%s, --duration %v: got %v, want only the advice %q", name, lifetime, err, c.want)
					break
				}
			}
		}
	}
}
