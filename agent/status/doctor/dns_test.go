package doctor

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

func TestCheckDNS(t *testing.T) {
	slice := func(pods ...string) string { // name@node; a ! in front = not ready
		for i, p := range pods {
			p, down := strings.CutPrefix(p, "!")
			name, node, _ := strings.Cut(p, "@")
			pods[i] = fmt.Sprintf(`{"nodeName":%q,"targetRef":{"kind":"Pod","name":%q},"conditions":{"ready":%t}}`, node, name, !down)
		}
		return `{"endpoints":[` + strings.Join(pods, ",") + `]}`
	}
	for name, c := range map[string]struct{ items, master, result, says string }{
		"k3s":                    {slice("a@n1"), "n1", api.FindingWarning, "scale deployment coredns --replicas=2"},
		"k3s with IPv6":          {slice("a@n1") + "," + slice("a@n1"), "n1", api.FindingWarning, "--replicas=2"},
		"kubeadm":                {slice("a@n1", "b@n1"), "n1", api.FindingWarning, "delete pod a`"},
		"on a standby":           {slice("a@n2.lan", "!b@n1"), "n1", api.FindingWarning, "only on n2.lan"},
		"two hosts":              {slice("a@n2", "b@n1"), "n1", api.FindingOK, "n1, n2"},
		"on a worker":            {slice("a@w9"), "n1", api.FindingOK, "w9"},
		"none is ready":          {slice("!a@n1"), "n1", api.FindingUnknown, "no pod"},
		"the API refuses":        {"403", "n1", api.FindingUnknown, "cannot check"},
		"no CoreDNS":             {"", "n1", "", ""},
		"this is not the master": {slice("a@n1"), "n2", "", ""},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if q := r.URL.Query(); r.URL.Path != "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices" || q.Get("limit") == "" || !strings.HasSuffix(q.Get("labelSelector"), "=kube-dns") {
				t.Errorf("%s: it asks for %s", name, r.URL)
			}
			if c.items == "403" {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			fmt.Fprintf(w, `{"items":[%s]}`, c.items)
		}))
		cfg := &config.Config{Node: "n1", Candidate: &config.Candidate{ControlPlane: config.ControlPlane{API: config.API{URL: s.URL}}}}
		found := checkDNS(t.Context(), cfg, &api.Status{Master: &api.Master{Node: c.master}, Standbys: []api.Standby{{Node: "n2"}}})
		s.Close()
		if f := append(found, api.Finding{})[0]; f.Result != c.result || !strings.Contains(f.What+f.Do, c.says) {
			t.Errorf("%s: %+v", name, found)
		}
	}
}
