package testcluster

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/kubesvc"
)

// fakeKube holds the Services in Kubernetes. They are in its datastore, so every master finds the same.
type fakeKube struct {
	Mu      sync.Mutex
	view    kubesvc.View
	changed chan struct{} // closed at the next change
	Slow    time.Duration // until a source has seen everything once
	Asked   map[string]int
}

func newFakeKube() *fakeKube {
	return &fakeKube{changed: make(chan struct{}), Asked: map[string]int{}}
}

// Put replaces the Services by some of the default namespace, each with an endpoint.
func (f *fakeKube) Put(names ...string) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.view = kubesvc.View{}
	for i, n := range names {
		f.view.Services = append(f.view.Services, kubesvc.Service{Namespace: "default", Name: n, Type: "LoadBalancer", LoadBalancer: []netip.Addr{netip.MustParseAddr("10.0.0.200")}, Annotations: map[string]string{"relevo.dev/publish": "true"},
			Ports: []kubesvc.ServicePort{{Name: "http", Protocol: "TCP", Port: 80, NodePort: 30000 + i}}})
		f.view.Endpoints = append(f.view.Endpoints, kubesvc.Endpoints{Service: "default/" + n, Ports: []string{"http"}, Nodes: []string{"n2"}})
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// PutIngresses replaces the routes by one Ingress for each host.
func (f *fakeKube) PutIngresses(hosts ...string) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.view.Routes = nil
	for _, host := range hosts {
		f.view.Routes = append(f.view.Routes, kubesvc.Route{Kind: "Ingress", Namespace: "default", Name: host, Pages: []kubesvc.Page{{Host: host}},
			Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.200")}})
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// fakeSource follows the Services from one host. It sees nothing unless the control plane runs there.
type fakeSource struct {
	f       *fakeKube
	h       *Host
	changes chan struct{}
	mu      sync.Mutex
	seen    kubesvc.View
	synced  bool
}

func (h *Host) openServices(config.Kubernetes, config.KubernetesAPI) (services.Source, func(), error) {
	h.World.Services.Mu.Lock()
	h.World.Services.Asked[h.Name]++
	h.World.Services.Mu.Unlock()
	return &fakeSource{f: h.World.Services, h: h, changes: make(chan struct{}, 1)}, func() {}, nil
}

func (s *fakeSource) Run(ctx context.Context) error {
	s.f.Mu.Lock()
	slow := s.f.Slow
	s.f.Mu.Unlock()
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(slow):
	}
	for {
		s.f.Mu.Lock()
		view, changed := s.f.view, s.f.changed
		s.f.Mu.Unlock()
		if s.h.World.Master() == s.h.Name {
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
