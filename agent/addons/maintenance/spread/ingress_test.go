package spread

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"testing"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
)

// ingressWorld has three candidates that all serve and have the tag, unless a test changes that.
type ingressWorld struct {
	pods      []ingressPod
	tags      map[string]string // of n3
	replicas  int               // that relevo has set
	noIngress bool
	broken    string // a resource that cannot be read
	probe     bool
}

func (w *ingressWorld) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	switch resource := path.Base(r.URL.Path); {
	case resource == w.broken:
		http.Error(out, "etcd is down", http.StatusInternalServerError)
	case resource == "traefik":
		fmt.Fprintf(out, `{"metadata": {"annotations": {%q: "%d"}}}`, annotation, w.replicas)
	case resource == "pods":
		json.NewEncoder(out).Encode(object{"items": w.pods})
	case resource == "nodes":
		fmt.Fprint(out, `{"items": [{"metadata": {"name": "n1"}}, {"metadata": {"name": "n2"}}, {"metadata": {"name": "n3"}}]}`)
	case w.noIngress:
		fmt.Fprint(out, `{}`)
	default:
		fmt.Fprint(out, `{"items": [{"spec": {"rules": [{"host": "wiki.lan", "http": {"paths": [{"path": "/"}]}}]}}]}`)
	}
}

func TestJudgeIngress(t *testing.T) {
	readyOn := func(node, host string) ingressPod {
		pod := traefikOn(t, node, host)
		pod.Status.Conditions = []podCondition{{"Ready", "True"}}
		return pod
	}
	untagged := func(w *ingressWorld) { delete(w.tags, cluster.TagIngress) }
	withoutRoutes := func(w *ingressWorld) { untagged(w); w.pods[2] = readyOn("n3", "none") }
	const fromAll = "map[n1:false n2:false n3:false] false <nil>"
	for name, c := range map[string]struct {
		change func(w *ingressWorld)
		want   string // the corrections, loading, and the error
	}{
		"nothing has changed":     {func(*ingressWorld) {}, "map[] false <nil>"},
		"drained":                 {func(w *ingressWorld) { w.pods = w.pods[:2] }, "map[n3:false] false <nil>"},
		"being evicted":           {func(w *ingressWorld) { w.pods[2].Metadata.DeletionTimestamp = "now" }, "map[n3:false] false <nil>"},
		"not ready":               {func(w *ingressWorld) { w.pods[2].Status.Conditions[0].Status = "False" }, "map[n3:false] false <nil>"},
		"its agent has restarted": {untagged, "map[n3:true] false <nil>"},
		"without its routes":      {withoutRoutes, "map[] true <nil>"},
		"the same for long":       {func(w *ingressWorld) { withoutRoutes(w); w.probe = false }, "map[n3:true] false <nil>"},
		"ready since before a boot": {func(w *ingressWorld) {
			untagged(w)
			w.noIngress = true
			w.pods[2].Spec.Containers[0].Ports[0].ContainerPort = -1 // no connection can be made
		}, "map[] true <nil>"},
		"no longer spread": {func(w *ingressWorld) { w.replicas = 0 }, fromAll},
		"beside release 9": {func(w *ingressWorld) { w.tags[cluster.TagRelease] = "9" }, fromAll},
		"the API fails":    {func(w *ingressWorld) { w.broken = "pods" }, "map[] false error"},
	} {
		members := candidates("n1", "n2", "n3")
		w := &ingressWorld{tags: members[2].Tags, replicas: 3, probe: true}
		for _, m := range members {
			m.Tags[cluster.TagIngress] = "1"
			m.Tags[cluster.TagRelease] = strconv.Itoa(cluster.Release)
			w.pods = append(w.pods, readyOn(m.Node, "wiki.lan"))
		}
		c.change(w)
		server := httptest.NewServer(w)
		t.Cleanup(server.Close)
		client, err := kube.New(kube.Config{URL: server.URL, NoProxy: true})
		ok(t, err)
		t.Cleanup(client.Close)
		corrections, loading, err := ingressCorrections(t.Context(), client, members, w.probe)
		failure := "<nil>"
		if err != nil {
			failure = "error"
		}
		if got := fmt.Sprintf("%v %v %s", corrections, loading, failure); got != c.want {
			t.Errorf("%s: %s (%v), want %s", name, got, err, c.want)
		}
	}
}
