package integration

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// listsService reports whether h lists a service of a node, with an address.
func listsService(h *testcluster.Host, name, node string) bool {
	if h.Agent == nil {
		return false
	}
	s, err := h.Ask().Services(h.World.T.Context())
	if err != nil {
		return false
	}
	for _, v := range s.Services {
		if v.Name == name && v.Node == node && len(v.Addresses) > 0 {
			return true
		}
	}
	return false
}

// TestServices: all members list what one offers within moments, until it leaves or is lost. The master
// offers the Kubernetes API, always under the same name.
func TestServices(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 m4", func(t *testing.T, w *testcluster.World) {
		all := func(name, node string, want bool) func() bool {
			return func() bool {
				return !slices.ContainsFunc(w.Hosts, func(h *testcluster.Host) bool { return h.Agent != nil && listsService(h, name, node) != want })
			}
		}
		w.Until(10*time.Second, "everybody sees the agents' own", func() bool {
			return all("n1", "n1", true)() && all("n2", "n2", true)() && all("n3", "n3", true)() && all("home", "n1", true)()
		})
		w.Host("n2").Catalog().Set(catalog.File, []catalog.Entry{{ID: "x", Name: "Shop", Type: "_http._tcp", Port: 80}}, []catalog.Problem{{Text: "y.yaml:1:1: bad"}})
		w.Until(4*time.Second, "everybody sees the shop of n2", all("Shop", "n2", true))
		if s, err := w.Host("n3").Ask().Services(t.Context()); err != nil || len(s.Problems) != 1 || s.Problems[0].What != "n2: y.yaml:1:1: bad" {
			t.Errorf("n3 tells %v, %v", s.Problems, err)
		}
		w.Host("n2").Catalog().Set(catalog.File, nil, nil)
		w.Until(4*time.Second, "nobody sees it any more", all("Shop", "n2", false))

		m4 := w.Host("m4")
		m4.Catalog().Set(catalog.File, []catalog.Entry{{ID: "x", Name: "Door", Type: "_http._tcp", Port: 80}}, nil)
		w.Until(4*time.Second, "everybody sees the door of m4", all("Door", "m4", true))
		left := time.Now()
		if err := m4.Agent.Cluster.Pool.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.Until(4*time.Second, "what leaves takes its services along", func() bool {
			return !listsService(w.Host("n1"), "Door", "m4") && !listsService(w.Host("n3"), "Door", "m4")
		})
		w.Tell("gone %v after it left", time.Since(left))
		m4.Shutdown()

		w.Host("n3").Catalog().Set(catalog.File, []catalog.Entry{{ID: "x", Name: "Files", Type: "_smb._tcp", Port: 445}}, nil)
		w.Until(4*time.Second, "everybody sees the files of n3", all("Files", "n3", true))
		w.Steady("n1", 1)
		w.Host("n1").Crash()
		m := w.Follows("n1", 2)
		w.Until(30*time.Second, "the API is offered by the new master, and n1 by nobody", func() bool {
			return all("home", m.Name, true)() && all("home", "n1", false)() && all("n1", "n1", false)()
		})
		if !all("Files", "n3", true)() {
			t.Error("the files of n3 went with n1")
		}
	})
}
