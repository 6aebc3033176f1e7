package agent

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/kubesvc"
)

// fakeKube holds the Services in Kubernetes. They are in its datastore, so every master finds the same.
type fakeKube struct {
	mu      sync.Mutex
	view    kubesvc.View
	changed chan struct{} // closed at the next change
	slow    time.Duration // until a source has seen everything once
	asked   map[string]int
}

func newFakeKube() *fakeKube {
	return &fakeKube{changed: make(chan struct{}), asked: map[string]int{}}
}

// put replaces the Services by some of the default namespace, each with an endpoint.
func (f *fakeKube) put(names ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.view = kubesvc.View{}
	for i, n := range names {
		f.view.Services = append(f.view.Services, kubesvc.Service{Namespace: "default", Name: n, Type: "LoadBalancer", LoadBalancer: []netip.Addr{netip.MustParseAddr("10.0.0.200")}, Annotations: map[string]string{"relevo.dev/publish": "true"},
			Ports: []kubesvc.ServicePort{{Name: "http", Protocol: "TCP", Port: 80, NodePort: 30000 + i}}})
		f.view.Endpoints = append(f.view.Endpoints, kubesvc.Endpoints{Service: "default/" + n, Ports: []string{"http"}, Nodes: []string{"n2"}})
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// fakeSource follows the Services from one host. It sees nothing unless the control plane runs there.
type fakeSource struct {
	f       *fakeKube
	h       *testHost
	changes chan struct{}
	mu      sync.Mutex
	seen    kubesvc.View
	synced  bool
}

func (h *testHost) openServices(config.Kubernetes, config.KubernetesAPI) (services.Source, func(), error) {
	h.w.services.mu.Lock()
	h.w.services.asked[h.name]++
	h.w.services.mu.Unlock()
	return &fakeSource{f: h.w.services, h: h, changes: make(chan struct{}, 1)}, func() {}, nil
}

func (s *fakeSource) Run(ctx context.Context) error {
	s.f.mu.Lock()
	slow := s.f.slow
	s.f.mu.Unlock()
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(slow):
	}
	for {
		s.f.mu.Lock()
		view, changed := s.f.view, s.f.changed
		s.f.mu.Unlock()
		if s.h.w.master() == s.h.name {
			s.mu.Lock()
			s.seen, s.synced = view, true
			s.mu.Unlock()
			select {
			case s.changes <- struct{}{}:
			default:
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

func (s *fakeSource) Changes() <-chan struct{} { return s.changes }

func (s *fakeSource) Trouble() string { return "" }

func (s *fakeSource) View() (kubesvc.View, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen, s.synced
}

// kubernetesServices returns what the catalog of h has of Kubernetes: name@owner, sorted.
func (h *testHost) kubernetesServices() string {
	var out []string
	for _, e := range h.catalog().All() {
		if e.Origin == catalog.Kubernetes {
			out = append(out, e.Name+"@"+e.Owner)
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// servicesListed waits until hosts list these Services, and no others.
func (w *world) servicesListed(want string, hosts ...string) {
	w.t.Helper()
	for _, name := range hosts {
		h := w.host(name)
		w.until(time.Minute, name+" lists "+want, func() bool { return h.kubernetesServices() == want })
	}
}

// always fails the test if a host does not list what at some moment, until end is called.
func (w *world) always(host, what string) (end func()) {
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			if got := w.host(host).kubernetesServices(); !strings.Contains(got, what) {
				w.t.Errorf("after %v %s lists %q, without %s", time.Since(w.started), host, got, what)
				return
			}
			select {
			case <-stop:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	return func() { close(stop); <-done }
}

// TestWholeKubernetesServices: the master alone offers the Services of Kubernetes. After a failover the next
// master does, without those that were deleted meanwhile.
func TestWholeKubernetesServices(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		w.services.put("web", "mail")
		w.servicesListed("mail@n1 web@n1", "n1", "n2", "n3", "v4")
		w.services.put("web")
		w.servicesListed("web@n1", "n1", "n2", "n3", "v4")
		always := w.always("v4", "web@")
		w.host("n1").crash()
		w.services.put("web", "chat") // in the datastore while nobody follows
		m := w.follows("n1", 2)
		w.servicesListed("chat@"+m.name+" web@"+m.name, "n2", "n3", "v4")
		always()
		w.services.mu.Lock()
		defer w.services.mu.Unlock()
		for name, n := range w.services.asked {
			if name != "n1" && name != m.name || n != 1 {
				t.Errorf("%s followed Kubernetes %d times", name, n)
			}
		}
	})
}

// TestWholeKubernetesSwitchover: after a switchover the former master offers the Services until the next one
// does, so that no member lists nothing in between.
func TestWholeKubernetesSwitchover(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		w.services.put("web")
		w.servicesListed("web@n1", "n1", "n2", "n3", "v4")
		w.services.mu.Lock()
		w.services.slow = 10 * time.Second // the API of the next master takes its time
		w.services.mu.Unlock()
		always := w.always("v4", "web@")
		if _, err := w.host("v4").order(api.Order{Verb: api.VerbStepDown, To: "n2"}); err != nil {
			t.Error(err)
		}
		m := w.follows("n1", 2)
		w.servicesListed("web@"+m.name, "n1", "n2", "n3", "v4")
		always()
	})
}

// TestWholeKubernetesGoodbye: a former master withdraws its Services silently, since the next one announces them. A
// master says goodbye for a deleted Service, also while gossip takes the dead master, which offered it, for alive.
func TestWholeKubernetesGoodbye(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.lan = &testLAN{w: w}
		n1, n2 := w.host("n1"), w.host("n2")
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		w.services.put("web")
		w.servicesListed("web@n1", "n1", "n2")
		if _, err := n1.order(api.Order{Verb: api.VerbStepDown, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.steady("n2", 2)
		w.servicesListed("web@n2", "n1", "n2")
		handedOver := "web@" + n1.ip
		if got := w.lan.withoutGoodbye(); got != handedOver {
			t.Errorf("withdrawn without a goodbye at a switchover: %q", got)
		}

		w.services.put("web", "mail")
		w.servicesListed("mail@n2 web@n2", "n1")
		n2.crash()
		w.until(time.Minute, "n1 offers the Services beside the dead master", func() bool {
			return n1.kubernetesServices() == "mail@n1 mail@n2 web@n1 web@n2"
		})
		w.services.put("web")
		w.servicesListed("web@n1", "n1")
		if got := w.lan.withoutGoodbye(); got != handedOver {
			t.Errorf("withdrawn without a goodbye after a failover: %q", got)
		}
	})
}

// TestWholeKubernetesLinger: a former master stops offering Services after a while, also if no other host
// offers them.
func TestWholeKubernetesLinger(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		w.services.put("web")
		w.servicesListed("web@n1", "n1", "v4")
		w.isolate(w.host("n1"), true)
		m := w.follows("n1", 2)
		w.services.put() // gone, and n1 cannot know
		for _, name := range []string{m.name, "v4", "n1"} {
			w.until(2*services.Lingering, name+" lists it no more", func() bool { return w.host(name).kubernetesServices() == "" })
		}
		w.isolate(w.host("n1"), false)
	})
}
