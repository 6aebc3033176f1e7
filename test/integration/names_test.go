package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// withNames runs a test with two candidates and a voter, on a LAN where the Ingresses wiki.local and old.local are announced.
func withNames(t *testing.T, test func(t *testing.T, w *testcluster.World)) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.LAN = &testcluster.LAN{World: w}
		w.Host("n1").Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Services.PutIngresses("wiki.local", "old.local")
		waitAnswerers(w, "wiki", "n1", "n2")
		test(t, w)
	})
}

func waitAnswerers(w *testcluster.World, label string, hosts ...string) {
	w.T.Helper()
	var want []string
	for _, name := range hosts {
		want = append(want, w.Host(name).IP+"=10.0.0.200")
	}
	w.Until(time.Minute, fmt.Sprint(hosts, " answer for ", label), func() bool { return slices.Equal(w.LAN.Resolve(label), want) })
}

// resolvesFor fails the test if nobody answers for a label at some moment within a time.
func resolvesFor(w *testcluster.World, label string, length time.Duration) {
	w.T.Helper()
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if len(w.LAN.Resolve(label)) == 0 {
			w.T.Fatalf("after %v nobody answers for %s", time.Since(w.Started), label)
		}
	}
}

func listedService(h *testcluster.Host, name string) api.Service {
	all := h.Agent.Services.List().Services
	if i := slices.IndexFunc(all, func(s api.Service) bool { return s.Name == name }); i >= 0 {
		return all[i]
	}
	return api.Service{}
}

// TestNamesOutlastTheMaster: no moment of a failover is without an answer, although the next master is slow to read the
// routes. What was deleted meanwhile goes, and so does the last name.
func TestNamesOutlastTheMaster(t *testing.T) {
	withNames(t, func(t *testing.T, w *testcluster.World) {
		w.Services.Mu.Lock()
		w.Services.Slow = 10 * time.Second
		w.Services.Mu.Unlock()
		w.Host("n1").Crash()
		w.Services.PutIngresses("wiki.local")
		resolvesFor(w, "wiki", time.Minute)
		waitAnswerers(w, "old")
		w.Host("n1").Boot()
		waitAnswerers(w, "wiki", "n1", "n2")
		w.Services.PutIngresses()
		waitAnswerers(w, "wiki")
	})
}

func TestNamesNeedNoQuorum(t *testing.T) {
	for _, survivor := range []string{"n1", "n2"} {
		t.Run(survivor, func(t *testing.T) {
			withNames(t, func(t *testing.T, w *testcluster.World) {
				for _, h := range w.Hosts {
					if h.Name != survivor {
						h.Crash()
					}
				}
				resolvesFor(w, "wiki", 3*services.Lingering)
				if s := listedService(w.Host(survivor), "wiki"); !slices.Equal(s.URLs, []string{"http://wiki.local/"}) {
					t.Errorf("the list has %+v", s)
				}
			})
		})
	}
}

// TestNameOfAnotherDevice: every member says why the name is missing, and no standby competes for it.
func TestNameOfAnotherDevice(t *testing.T) {
	withNames(t, func(t *testing.T, w *testcluster.World) {
		v3 := w.Host("v3")
		w.LAN.SetForeignHosts("wiki")
		w.Until(time.Minute, "the voter lists the conflict", func() bool {
			s := listedService(v3, "wiki")
			return s.Health == "refused" && len(s.URLs) == 0 && strings.Contains(s.Why, "another device") && len(v3.Agent.Services.List().Problems) == 1
		})
		w.Until(time.Minute, "only the master asks again", func() bool {
			w.LAN.SetForeignHosts()
			defer w.LAN.SetForeignHosts("wiki")
			return len(w.LAN.Resolve("wiki")) == 1
		})
		w.LAN.SetForeignHosts()
		waitAnswerers(w, "wiki", "n1", "n2")
		w.Until(time.Minute, "the conflict is over", func() bool {
			return len(listedService(v3, "wiki").URLs) == 1 && len(v3.Agent.Services.List().Problems) == 0
		})
	})
}

// TestFileAsksForTheNameOfARoute: on the master no probe shows that conflict, and the file's service led to the route.
func TestFileAsksForTheNameOfARoute(t *testing.T) {
	withNames(t, func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Catalog().Set(catalog.File, []catalog.Entry{{ID: "f", Name: "Files", Type: "_http._tcp", Port: 80, Host: "wiki", Names: []string{"wiki"}}}, nil)
		w.Until(time.Minute, "the conflict is reported", func() bool {
			s := listedService(n1, "Files")
			return len(s.URLs) == 0 && strings.Contains(s.Why, "another service") && len(n1.Agent.Services.List().Problems) == 1
		})
		waitAnswerers(w, "wiki", "n1", "n2")
	})
}
