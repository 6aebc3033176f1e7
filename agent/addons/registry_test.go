package addons_test

import (
	"reflect"
	"slices"
	"testing"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/test/testcluster"
)

// TestRegistry: a method with the name of a component interface and another signature would never be called. Nor would the second
// action for an order.
func TestRegistry(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		d := w.Host("n1").Agent
		for _, c := range d.Components {
			if _, collects := c.(*status.Reporter); collects {
				continue
			}
			for _, iface := range agent.ComponentInterfaces() {
				if _, has := reflect.TypeOf(c).MethodByName(iface.Method(0).Name); has && !reflect.TypeOf(c).Implements(iface) {
					t.Errorf("%T has %s, but not as %v", c, iface.Method(0).Name, iface.Method(0).Type)
				}
			}
		}
		for i, a := range d.Actions {
			if slices.ContainsFunc(d.Actions[:i], func(o api.Action) bool { return o.Verb == a.Verb }) {
				t.Errorf("two components carry out %s", a.Verb)
			}
		}
	})
}
