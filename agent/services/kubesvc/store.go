package kubesvc

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/kube"
)

// Limits on how many objects and parts of them are kept. A cluster of boards has far fewer.
const (
	maxServices   = 5000
	maxSlices     = 10000
	maxNodes      = 1000
	maxPorts      = 100 // of a Service or an EndpointSlice
	maxSliceNodes = 100 // of an EndpointSlice
)

// store keeps small values of the objects that a [kube.Mirror] brings in.
// It calls changed when a value changes, which most updates do not do.
type store[O kube.Object, T any] struct {
	convert func(*O) (T, bool) // returns false for an object that is not wanted
	changed func()
	limit   int

	mu     sync.Mutex
	m      map[string]T
	synced bool
	full   bool // an object was left out
}

func newStore[O kube.Object, T any](limit int, changed func(), convert func(*O) (T, bool)) *store[O, T] {
	return &store[O, T]{convert: convert, changed: changed, limit: limit, m: map[string]T{}}
}

func keyOf(o kube.Object) string {
	meta := o.Meta()
	return meta.Namespace + "/" + meta.Name
}

// Update, Delete and Replace implement [kube.Store].
func (s *store[O, T]) Update(o *O) {
	v, want := s.convert(o)
	s.mu.Lock()
	changed := s.put(s.m, keyOf(*o), v, want)
	s.mu.Unlock()
	if changed {
		s.changed()
	}
}

// put stores a value, or removes the old one if it is not wanted. It reports whether that
// changed m.
func (s *store[O, T]) put(m map[string]T, key string, v T, want bool) bool {
	was, had := m[key]
	switch {
	case !want:
		delete(m, key)
		return had
	case !had && len(m) >= s.limit:
		s.full = true
		return false
	}
	m[key] = v
	return !had || !reflect.DeepEqual(was, v)
}

func (s *store[O, T]) Delete(o *O) {
	s.mu.Lock()
	_, had := s.m[keyOf(*o)]
	delete(s.m, keyOf(*o))
	s.mu.Unlock()
	if had {
		s.changed()
	}
}

// Replace puts a whole list in place of the values in one step: after an hour without the API
// server, a Service that is still there never seems to be gone.
func (s *store[O, T]) Replace(objs []O) {
	next := make(map[string]T, min(len(objs), s.limit))
	s.mu.Lock()
	s.full = false
	for _, o := range objs {
		v, want := s.convert(&o)
		s.put(next, keyOf(o), v, want)
	}
	changed := !s.synced || !reflect.DeepEqual(s.m, next)
	s.m, s.synced = next, true
	s.mu.Unlock()
	if changed {
		s.changed()
	}
}

func (s *store[O, T]) isSynced() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced
}

func (s *store[O, T]) isFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.full
}

// values returns all values; synced is false until the first list was there.
func (s *store[O, T]) values() (vs []T, synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.m)), s.synced
}

// convertService returns false for an object whose name no Service can have: it could be
// neither announced nor named in a message.
func convertService(o *kube.APIService) (Service, bool) {
	s := Service{Namespace: o.Namespace, Name: o.Name, Created: o.CreationTimestamp, Type: o.Spec.Type, Local: o.Spec.Policy == "Local",
		ExternalIPs: addrs(o.Spec.ExternalIPs), Families: o.Spec.IPFamilies[:min(len(o.Spec.IPFamilies), 2)], Annotations: keepAnnotations(o.Annotations)}
	s.Selector, s.Pool = o.Spec.Selector, o.Labels[serviceLBLabels+"lbpool"]
	s.ClusterIP, _ = netip.ParseAddr(o.Spec.ClusterIP)
	if o.Spec.ClusterIP == "None" {
		s.Type = "ExternalName" // headless: only the pods themselves answer
	}
	var lb []string
	for _, i := range o.Status.LoadBalancer.Ingress {
		lb = append(lb, i.IP)
	}
	if s.Type == "LoadBalancer" {
		s.LoadBalancer, s.Class = addrs(lb), o.Spec.Class
		s.Pooled = o.Annotations["metallb.io/ip-allocated-from-pool"]+o.Annotations["metallb.universe.tf/ip-allocated-from-pool"] != ""
	}
	for _, p := range o.Spec.Ports[:min(len(o.Spec.Ports), maxPorts)] {
		port := ServicePort{Name: p.Name, Protocol: p.Protocol, App: p.AppProtocol, Port: p.Port}
		port.Target = cmp.Or(strings.Trim(string(p.TargetPort), `"`), strconv.Itoa(p.Port))
		if s.Type == "NodePort" || s.Type == "LoadBalancer" {
			port.NodePort = p.NodePort
		}
		if port.Protocol == "" {
			port.Protocol = "TCP"
		}
		s.Ports = append(s.Ports, port)
	}
	return s, named(o.Namespace) && named(o.Name)
}

// named reports whether s can be shown as it is.
func named(s string) bool { return s != "" && cleanName(s) == s }

// addrs parses addresses, and leaves out what is none that can be reached.
func addrs(texts []string) (out []netip.Addr) {
	for _, t := range texts {
		if a, err := netip.ParseAddr(t); err == nil && usable(a) && len(out) < 4*maxAddrs {
			out = append(out, a.Unmap())
		}
	}
	return out
}

// serviceLabel is the label of an EndpointSlice with the name of its Service.
const serviceLabel = "kubernetes.io/service-name"

func convertSlice(o *kube.APISlice) (Endpoints, bool) {
	name := o.Labels[serviceLabel]
	e := Endpoints{Service: o.Namespace + "/" + name}
	for _, p := range o.Endpoints {
		if p.Conditions.Ready != nil && !*p.Conditions.Ready || len(e.Nodes) >= maxSliceNodes {
			continue
		}
		if i, there := slices.BinarySearch(e.Nodes, p.NodeName); !there {
			e.Nodes = slices.Insert(e.Nodes, i, p.NodeName)
		}
	}
	for _, p := range o.Ports[:min(len(o.Ports), maxPorts)] {
		if p.Port == nil { // no pod says the number of this port
			continue
		}
		if p.Name != nil {
			e.Ports = append(e.Ports, *p.Name)
		} else {
			e.Ports = append(e.Ports, "")
		}
	}
	return e, name != ""
}

func convertNode(o *kube.APINode) (Node, bool) {
	n := Node{Name: o.Name, Ready: o.Ready(), Labels: maps.Clone(o.Labels)}
	maps.DeleteFunc(n.Labels, func(key, _ string) bool { return !strings.Contains(key, serviceLBLabels) })
	for _, a := range o.Status.Addresses {
		ip, err := netip.ParseAddr(a.Address)
		if err != nil || !usable(ip) || len(n.Internal)+len(n.External) >= 2*maxAddrs {
			continue
		}
		switch a.Type {
		case "InternalIP":
			n.Internal = append(n.Internal, ip.Unmap())
		case "ExternalIP":
			n.External = append(n.External, ip.Unmap())
		}
	}
	return n, true
}
