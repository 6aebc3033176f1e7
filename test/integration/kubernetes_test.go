package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// kubernetesServices returns what the catalog of h has of Kubernetes: name@owner, sorted.
func kubernetesServices(h *testcluster.Host) string {
	var out []string
	for _, e := range h.Catalog().All() {
		if e.Origin == catalog.Kubernetes {
			out = append(out, e.Name+"@"+e.Owner)
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// servicesListed waits until hosts list these Services, and no others.
func servicesListed(w *testcluster.World, want string, hosts ...string) {
	w.T.Helper()
	for _, name := range hosts {
		h := w.Host(name)
		w.Until(time.Minute, name+" lists "+want, func() bool { return kubernetesServices(h) == want })
	}
}

// always fails the test if a host does not list what at some moment, until end is called.
func always(w *testcluster.World, host, what string) (end func()) {
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			if got := kubernetesServices(w.Host(host)); !strings.Contains(got, what) {
				w.T.Errorf("after %v %s lists %q, without %s", time.Since(w.Started), host, got, what)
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

// TestKubernetesServices: the master alone offers the Services of Kubernetes. After a failover the next
// master does, without those that were deleted meanwhile.
func TestKubernetesServices(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		w.Services.Put("web", "mail")
		servicesListed(w, "mail@n1 web@n1", "n1", "n2", "n3", "v4")
		w.Services.Put("web")
		servicesListed(w, "web@n1", "n1", "n2", "n3", "v4")
		always := always(w, "v4", "web@")
		w.Host("n1").Crash()
		w.Services.Put("web", "chat") // in the datastore while nobody follows
		m := w.Follows("n1", 2)
		servicesListed(w, "chat@"+m.Name+" web@"+m.Name, "n2", "n3", "v4")
		always()
		w.Services.Mu.Lock()
		defer w.Services.Mu.Unlock()
		for name, n := range w.Services.Asked {
			if name != "n1" && name != m.Name || n != 1 {
				t.Errorf("%s followed Kubernetes %d times", name, n)
			}
		}
	})
}

// TestKubernetesSwitchover: after a switchover the former master offers the Services until the next one
// does, so that no member lists nothing in between.
func TestKubernetesSwitchover(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4+", func(t *testing.T, w *testcluster.World) {
		w.Services.Put("web")
		servicesListed(w, "web@n1", "n1", "n2", "n3", "v4")
		w.Services.Mu.Lock()
		w.Services.Slow = 10 * time.Second // the API of the next master takes its time
		w.Services.Mu.Unlock()
		always := always(w, "v4", "web@")
		if _, err := w.Host("v4").Order(api.Order{Verb: api.VerbStepDown, To: "n2"}); err != nil {
			t.Error(err)
		}
		m := w.Follows("n1", 2)
		servicesListed(w, "web@"+m.Name, "n1", "n2", "n3", "v4")
		always()
	})
}

// TestKubernetesGoodbye: a former master withdraws its Services silently, since the next one announces them. A
// master says goodbye for a deleted Service, also while gossip takes the dead master, which offered it, for alive.
func TestKubernetesGoodbye(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.LAN = &testcluster.LAN{World: w}
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Services.Put("web")
		servicesListed(w, "web@n1", "n1", "n2")
		if _, err := n1.Order(api.Order{Verb: api.VerbStepDown, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.Steady("n2", 2)
		servicesListed(w, "web@n2", "n1", "n2")
		handedOver := "web@" + n1.IP
		if got := w.LAN.WithoutGoodbye(); got != handedOver {
			t.Errorf("withdrawn without a goodbye at a switchover: %q", got)
		}

		w.Services.Put("web", "mail")
		servicesListed(w, "mail@n2 web@n2", "n1")
		n2.Crash()
		w.Until(time.Minute, "n1 offers the Services beside the dead master", func() bool {
			return kubernetesServices(n1) == "mail@n1 mail@n2 web@n1 web@n2"
		})
		w.Services.Put("web")
		servicesListed(w, "web@n1", "n1")
		if got := w.LAN.WithoutGoodbye(); got != handedOver {
			t.Errorf("withdrawn without a goodbye after a failover: %q", got)
		}
	})
}

// TestKubernetesLinger: a former master stops offering Services after a while, also if no other host
// offers them.
func TestKubernetesLinger(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		w.Services.Put("web")
		servicesListed(w, "web@n1", "n1", "v4")
		w.Isolate(w.Host("n1"), true)
		m := w.Follows("n1", 2)
		w.Services.Put() // gone, and n1 cannot know
		for _, name := range []string{m.Name, "v4", "n1"} {
			w.Until(2*services.Lingering, name+" lists it no more", func() bool { return kubernetesServices(w.Host(name)) == "" })
		}
		w.Isolate(w.Host("n1"), false)
	})
}
