package host

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
)

func TestReasonToClear(t *testing.T) {
	now := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	units := []string{"kine.service", "kube-apiserver.service", "kube-scheduler.service"}
	names := map[string]string{"n1": "pi-one.lan", "n0": "n0"} // earlier holders
	lost := takeover.Succession{Term: 3, Previous: "n1", Holders: []string{"n0", "n1"}}
	planned, off := lost, lost
	planned.Planned, off.Fenced = true, true
	fresh, old := now.Add(-8*time.Second), now.Add(-16*time.Second)
	for _, tt := range []struct {
		what, name, holder string
		renewed            time.Time
		s                  takeover.Succession
		want               string
	}{
		{"the scheduler of the lost master", "kube-scheduler", "n1_a-b", fresh, lost, "its control plane is stopped"},
		{"the same, after a switchover", "kube-scheduler", "pi-one.lan_a-b", fresh, planned, "its control plane is stopped"},
		{"of a master before that", "kube-scheduler", "n0_a-b", fresh, lost, "its control plane is stopped"},
		{"of this host", "kube-scheduler", "n2_a-b", old, lost, ""},
		{"of a host that never held a term", "kube-scheduler", "n7_a-b", old, lost, ""},
		{"of a host whose name begins alike", "kube-scheduler", "n11_a-b", old, lost, ""},
		{"a controller that is no unit, on a host that lives", "coredns-scaler", "n1_a-b", old, planned, ""},
		{"the same, on a lost host", "coredns-scaler", "n1_a-b", fresh, lost, ""},
		{"the same, expired", "coredns-scaler", "PI-ONE_a-b", old, lost, "its host is lost, and it has expired"},
		{"the same, of an earlier master that may live", "coredns-scaler", "n0_a-b", old, lost, ""},
		{"the same, and the host is off", "coredns-scaler", "n1_a-b", fresh, off, "its host is off"},
		{"a holder without a host", "coredns-scaler", "_", old, off, ""},
		{"a clock in the past expires nothing", "coredns-scaler", "n1_a-b", now.AddDate(56, 0, 0), lost, ""},
	} {
		l := kube.Lease{Name: tt.name, Holder: tt.holder, Renewed: tt.renewed, Lasts: 15 * time.Second}
		if got := reasonToClear(l, tt.s, names, units, now); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.what, got, tt.want)
		}
	}
}

// TestFormerServers: the labels of a k3s server are removed from the Nodes of all earlier masters, also
// after a switchover. With another control plane, labels are left alone.
func TestFormerServers(t *testing.T) {
	const role = "node-role.kubernetes.io/control-plane"
	serve := func(t *testing.T, kind config.Kind) (*kubeCluster, map[string]map[string]any) {
		nodes := map[string]map[string]any{"n0": {role: "true"}, "pi-one": {role: "true"}, "n2": {role: "true"}, "n3": {role: "true"}}
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			name := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
			if name == "relevo-canary" {
				w.Write([]byte(`{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"relevo-canary"},"data":{"node.n1":"pi-one"}}`))
				return
			}
			if r.Method == http.MethodPatch {
				var p struct {
					Metadata struct{ Labels map[string]any }
				}
				if err := json.NewDecoder(r.Body).Decode(&p); err != nil {
					t.Error(err)
				}
				maps.Copy(nodes[name], p.Metadata.Labels)
				maps.DeleteFunc(nodes[name], func(_ string, v any) bool { return v == nil })
			}
			json.NewEncoder(w).Encode(map[string]any{"kind": "Node", "apiVersion": "v1", "metadata": map[string]any{"name": name, "labels": nodes[name]}})
		}))
		t.Cleanup(s.Close)
		api := &kubeAPI{cfg: config.API{URL: s.URL}, node: "n2", kubeNode: func() string { return "n2" }}
		t.Cleanup(func() { api.client.Close() })
		return &kubeCluster{api: api, kind: controlplane.KindOf(kind).Traits(), now: time.Now}, nodes
	}
	labelled := func(nodes map[string]map[string]any) (out []string) {
		for name, l := range nodes {
			if l[role] != nil {
				out = append(out, name)
			}
		}
		slices.Sort(out)
		return out
	}
	change := takeover.Succession{Term: 3, Previous: "n1", Holders: []string{"n0"}, Planned: true}

	k, nodes := serve(t, config.KindK3s)
	did, err := k.MarkLost(t.Context(), change)
	if err != nil || did != "node n0 not labelled as a server any more; node pi-one not labelled as a server any more" {
		t.Errorf("%q, %v", did, err)
	}
	if got := labelled(nodes); !slices.Equal(got, []string{"n2", "n3"}) {
		t.Errorf("servers are %v", got)
	}
	change.Planned = false
	if did, err = k.MarkLost(t.Context(), change); err != nil || did != "node pi-one marked as lost" || nodes["pi-one"][kube.LostMaster] != "n1" {
		t.Errorf("%q, %v, %v", did, err, nodes)
	}

	// kubeadm labels a master once, and never again.
	k, nodes = serve(t, config.KindKubeadm)
	for _, l := range nodes {
		if l[role] != nil {
			l[role] = ""
		}
	}
	delete(nodes["n2"], role)
	if did, err = k.MarkLost(t.Context(), change); err != nil || !slices.Equal(labelled(nodes), []string{"n2", "n3"}) {
		t.Errorf("%q, %v: masters are %v", did, err, labelled(nodes))
	}

	k, nodes = serve(t, config.KindUnits)
	if did, err = k.MarkLost(t.Context(), change); err != nil || did != "node pi-one marked as lost" || len(labelled(nodes)) != 4 {
		t.Errorf("%q, %v, %v", did, err, nodes)
	}
}

// TestKubernetesNodeReloaded changes kubernetes.node while the agent runs. The next takeover must
// remove the mark of the new name.
func TestKubernetesNodeReloaded(t *testing.T) {
	var patched []string
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.Method == http.MethodPatch {
			patched = append(patched, r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:])
		}
		w.Write([]byte(`{"kind":"Node","apiVersion":"v1","metadata":{"name":"x","labels":{"` + kube.LostMaster + `":"n2"}}}`))
	}))
	t.Cleanup(s.Close)
	name := "n2"
	api := &kubeAPI{cfg: config.API{URL: s.URL}, node: "n2", kubeNode: func() string { return name }}
	k := &kubeCluster{api: api, kind: controlplane.Traits{}, now: time.Now}
	for _, name = range []string{"n2", "pi-two"} {
		if _, err := k.MarkLost(t.Context(), takeover.Succession{Term: 3}); err != nil {
			t.Fatal(err)
		}
	}
	api.client.Close()
	if !slices.Equal(patched, []string{"n2", "pi-two"}) {
		t.Errorf("the mark was removed from %v", patched)
	}
}

// TestMarkOutOfService: no Node is marked while its kubelet answers, and a cluster without Nodes is told from one that
// lacks this host's.
func TestMarkOutOfService(t *testing.T) {
	kubelet := httptest.NewServer(http.NotFoundHandler())
	defer kubelet.Close()
	address, port, _ := net.SplitHostPort(kubelet.Listener.Addr().String())
	node := func(name string) string {
		return fmt.Sprintf(`{"metadata":{"name":%q},"status":{"addresses":[{"type":"InternalIP","address":%q}]}}`, name, address)
	}
	for name, c := range map[string]struct{ nodes, addr, want string }{
		"its kubelet answers":    {node("n1"), "", "n1 is on, since it answers at " + address},
		"under another name":     {node("pi-one"), address, "n1 is on"},
		"only others have Nodes": {node("n2"), "", "has no Node of n1"},
		"there are no Nodes":     {"", "", ErrNoNodes.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				switch {
				case r.Method != http.MethodGet:
					t.Errorf("%s %s", r.Method, r.URL)
				case r.URL.Path == "/api/v1/nodes":
					fmt.Fprintf(w, `{"kind":"NodeList","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[%s]}`, c.nodes)
				default:
					http.NotFound(w, r)
				}
			}))
			defer s.Close()
			api := &kubeAPI{cfg: config.API{URL: s.URL}, node: "n2", kubeNode: func() string { return "n2" }}
			_, err := (&kubeCluster{api: api, kubeletPort: port}).MarkOutOfService(t.Context(), "n1", c.addr, "off")
			api.client.Close()
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%v, want %q", err, c.want)
			}
		})
	}
}
