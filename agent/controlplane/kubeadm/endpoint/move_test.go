package endpoint_test

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint/endpointtest"
)

func open(t *testing.T, c *endpointtest.Cluster) *endpoint.Move {
	t.Helper()
	m, err := endpoint.Open(t.Context(), endpoint.Config{Dir: c.Dir, Record: record(c), VIP: c.VIP})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Close)
	return m
}

func record(c *endpointtest.Cluster) string { return filepath.Join(c.Dir, "relevo", "record.json") }

// move carries out all steps, as the command does.
func move(t *testing.T, m *endpoint.Move) error {
	for _, s := range look(t, m) {
		if err := m.Do(t.Context(), s.Step); err != nil {
			return err
		}
	}
	return nil
}

func restore(t *testing.T, m *endpoint.Move) (err error) {
	for _, s := range look(t, m) {
		err = errors.Join(err, m.Undo(t.Context(), s.Step))
	}
	return err
}

func look(t *testing.T, m *endpoint.Move) []endpoint.State {
	t.Helper()
	states, err := m.Look(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return states
}

// places returns everything that names the endpoint, and a name of the time when kube-proxy was restarted.
func places(c *endpointtest.Cluster) map[string]string {
	out := map[string]string{}
	for _, f := range []string{"admin.conf", "super-admin.conf"} {
		out[f] = c.Read(f)
	}
	for _, o := range []string{endpointtest.Settings, endpointtest.ProxyConfig, endpointtest.ClusterInfo} {
		out[o] = c.Object(o)
	}
	return out
}

func TestMoveAndBack(t *testing.T) {
	c := endpointtest.New(t)
	c.HoldVIP()
	before := places(c)
	m := open(t, c)
	if err := move(t, m); err != nil {
		t.Fatal(err)
	}
	for place, text := range places(c) {
		if !strings.Contains(text, c.VIP.String()) {
			t.Errorf("%s lacks the virtual IP: %s", place, text)
		}
	}
	if !strings.Contains(c.Object(endpointtest.ProxyPods), "kubectl.kubernetes.io/restartedAt") {
		t.Error("kube-proxy was not restarted")
	}
	if fi, err := os.Stat(record(c)); err != nil || fi.Mode().Perm() != 0o600 {
		t.Errorf("the record: %v, %v", fi, err)
	}
	again := open(t, c)
	if "https://"+again.Endpoint != c.AtVIP() || again.Target != again.Endpoint {
		t.Errorf("the endpoint is %s, and shall be %s", again.Endpoint, again.Target)
	}
	for _, s := range look(t, again) {
		if !s.Done || !s.CanUndo {
			t.Errorf("%+v", s)
		}
	}
	if err := restore(t, again); err != nil {
		t.Fatal(err)
	}
	if after := places(c); !maps.Equal(after, before) {
		t.Errorf("before it was\n%v\nand afterwards\n%v", before, after)
	}
	if _, err := os.Stat(record(c)); err == nil {
		t.Error("the record is still there")
	}
}

// TestInterruptedMove breaks the move off at each request, and repeats it.
func TestInterruptedMove(t *testing.T) {
	for broken := 1; ; broken++ {
		c := endpointtest.New(t)
		c.HoldVIP()
		before, patches := places(c), 0
		c.Refuse = func(method, _ string) bool {
			if method == "PATCH" {
				patches++
			}
			return patches == broken && method == "PATCH"
		}
		err := move(t, open(t, c))
		if err == nil {
			if broken < 5 {
				t.Fatalf("it took %d changes", patches)
			}
			return
		}
		if !strings.Contains(err.Error(), "the test refuses it") {
			t.Fatal(err)
		}
		m := open(t, c)
		if broken%2 == 0 {
			if err := move(t, m); err != nil {
				t.Fatal(err)
			}
			for _, s := range look(t, m) {
				if !s.Done {
					t.Errorf("broken off at change %d: %+v", broken, s)
				}
			}
		}
		if err := restore(t, m); err != nil {
			t.Fatal(err)
		}
		if after := places(c); !maps.Equal(after, before) {
			t.Errorf("broken off at change %d: before it was\n%v\nand afterwards\n%v", broken, before, after)
		}
	}
}

func TestClusterOfAnotherKind(t *testing.T) {
	c := endpointtest.New(t)
	c.HoldVIP()
	for _, o := range []string{endpointtest.ProxyConfig, endpointtest.ClusterInfo} { // such as a cluster with Cilium
		c.Delete(o)
	}
	if err := os.Remove(filepath.Join(c.Dir, "super-admin.conf")); err != nil { // kubeadm has it since 1.29
		t.Fatal(err)
	}
	m := open(t, c)
	if err := move(t, m); err != nil {
		t.Fatal(err)
	}
	missing := 0
	for _, s := range look(t, m) {
		if s.Missing {
			missing++
		}
		if !s.Done {
			t.Errorf("%+v", s)
		}
	}
	if missing != 3 {
		t.Errorf("%d places are missing", missing)
	}
}

// TestNameAsEndpoint moves a cluster whose endpoint is a DNS name that leads to the virtual IP: the name stays, and
// the certificate gets it.
func TestNameAsEndpoint(t *testing.T) {
	c := endpointtest.New(t)
	c.HoldVIP()
	c.SetEndpoint("localhost")
	before, m := places(c), open(t, c)
	if err := move(t, m); err != nil {
		t.Fatal(err)
	}
	if conf := c.Read("admin.conf"); !strings.Contains(conf, "server: https://localhost:") || c.Object(endpointtest.Settings) != before[endpointtest.Settings] {
		t.Errorf("%s\n%s", conf, c.Object(endpointtest.Settings))
	}
	for _, s := range look(t, open(t, c)) {
		if !s.Done {
			t.Errorf("%+v", s)
		}
	}
	if err := restore(t, m); err != nil || !maps.Equal(places(c), before) {
		t.Errorf("%v, before it was\n%v\nand afterwards\n%v", err, before, places(c))
	}
}

// TestNoVIPYet checks that only the certificate changes before the API answers at the virtual IP.
func TestNoVIPYet(t *testing.T) {
	c := endpointtest.New(t)
	before, m := places(c), open(t, c)
	states := look(t, m)
	if err := m.Do(t.Context(), states[0].Step); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // else it would wait
	if err := m.Do(ctx, states[1].Step); err == nil || !strings.Contains(err.Error(), "nobody can be sent to the virtual IP yet") || !maps.Equal(places(c), before) {
		t.Errorf("%v\n%v", err, places(c))
	}
	if !look(t, m)[0].Done {
		t.Error("the certificate has to come first")
	}
}

func TestOthers(t *testing.T) {
	c := endpointtest.New(t)
	const configMaps = "/api/v1/configmaps"
	c.AddToList(configMaps, "kube-system", "cilium-config", "k8s-api-server: "+c.Own())
	c.AddToList(configMaps, "kube-system", "another-address", "127.0.0.20 127.0.0.2.5 1127.0.0.2")
	c.AddToList(configMaps, "kube-system", "kubeadm-config", "certSANs: [127.0.0.2]")
	c.AddToList("/apis/apps/v1/daemonsets", "kube-flannel", "flannel", "127.0.0.2")
	got, err := open(t, c).OtherReferences(t.Context())
	if want := []string{"ConfigMap kube-system/cilium-config", "DaemonSet kube-flannel/flannel"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v", got, err)
	}
}

func TestChangedSince(t *testing.T) {
	c := endpointtest.New(t)
	c.HoldVIP()
	m := open(t, c)
	if err := move(t, m); err != nil {
		t.Fatal(err)
	}
	mine := strings.Replace(c.Read("admin.conf"), c.AtVIP(), "https://proxy.example", 1)
	c.Write("admin.conf", mine)
	if err := restore(t, m); err == nil || !strings.Contains(err.Error(), `admin.conf has "https://proxy.example", which relevo did not write`) || c.Read("admin.conf") != mine {
		t.Errorf("%v", err)
	}
}

func TestNoMaster(t *testing.T) {
	c := endpointtest.New(t)
	if err := os.Rename(filepath.Join(c.Dir, "manifests/kube-apiserver.yaml"), filepath.Join(c.Dir, "manifests/.kube-apiserver.yaml")); err != nil {
		t.Fatal(err)
	}
	if _, err := endpoint.Open(t.Context(), endpoint.Config{Dir: c.Dir, VIP: c.VIP}); !errors.Is(err, endpoint.ErrNoMaster) {
		t.Error(err)
	}
}

func TestKubelet(t *testing.T) {
	c := endpointtest.New(t)
	conf := c.Read("admin.conf")
	c.Write("kubelet.conf", conf)
	if k, err := endpoint.OwnKubelet(t.Context(), c.Dir, netip.AddrPortFrom(c.VIP, 0)); k != nil || err != nil {
		t.Errorf("the master's: %+v, %v", k, err)
	}
	if err := os.Remove(filepath.Join(c.Dir, "manifests/kube-apiserver.yaml")); err != nil {
		t.Fatal(err)
	}
	k, err := endpoint.OwnKubelet(t.Context(), c.Dir, netip.AddrPortFrom(c.VIP, 0))
	if err != nil || k == nil || k.Server != c.Own() || k.Want != c.AtVIP() {
		t.Fatalf("%+v, %v", k, err)
	}
	if err := k.Check(t.Context()); err == nil {
		t.Error("nobody has the virtual IP, and the check succeeds")
	}
	c.HoldVIP()
	if err := k.Check(t.Context()); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("the certificate does not name the virtual IP: %v", err)
	}
	if err := k.Change(); err != nil || c.Read("kubelet.conf") != strings.Replace(conf, c.Own(), c.AtVIP(), 1) {
		t.Errorf("%v\n%s", err, c.Read("kubelet.conf"))
	}
	if k, err := endpoint.OwnKubelet(t.Context(), c.Dir, netip.AddrPortFrom(c.VIP, 0)); k != nil || err != nil {
		t.Errorf("changed already: %+v, %v", k, err)
	}
}

// TestMoveFromProxyPort: the virtual IP with another port than the API's does not count as moved.
func TestMoveFromProxyPort(t *testing.T) {
	c := endpointtest.New(t)
	c.HoldVIP()
	conf := strings.Replace(c.Read("admin.conf"), c.Own(), "https://"+c.VIP.String()+":8443", 1)
	c.Write("admin.conf", conf)
	c.Write("kubelet.conf", conf)
	m := open(t, c)
	if err := move(t, m); err != nil || !strings.Contains(c.Read("admin.conf"), c.AtVIP()) {
		t.Errorf("%v\n%s", err, c.Read("admin.conf"))
	}
	status := api.Status{VIP: &api.VIP{Address: c.VIP.String() + "/8"}, Master: &api.Master{APIURL: c.AtVIP()}}
	k, err := endpoint.OwnKubelet(t.Context(), c.Dir, endpoint.VIPOf(status))
	if k == nil || k.Want != c.AtVIP() || !m.KubeletLeftBehind(t.Context()) {
		t.Errorf("the kubelet: %+v, %v", k, err)
	}
	if err := restore(t, m); err != nil || c.Read("admin.conf") != conf {
		t.Errorf("%v\n%s", err, c.Read("admin.conf"))
	}
}
