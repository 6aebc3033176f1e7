package addons_test

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/notify"
	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// getsNoAlarm fails if a message of the next five minutes says that one of some problems has begun.
func (o *owner) getsNoAlarm(codes ...api.Code) {
	o.w.T.Helper()
	time.Sleep(5 * time.Minute)
	for range o.unread() {
		n := o.next()
		o.w.T.Logf("%s: %s", n.Sender, n.Message)
		if slices.ContainsFunc(n.Problems, func(a api.Alert) bool { return a.State == api.AlertBegan && slices.Contains(codes, a.Code) }) {
			o.w.T.Errorf("%s has sent an alarm that is over: %s", n.Sender, n.Title)
		}
	}
}

// TestNotifyNothingStale: an alarm that could not be delivered is not sent once it is over.
func TestNotifyNothingStale(t *testing.T) {
	for name, c := range map[string]struct{ hosts, cut string }{
		"the standby of a pair": {"n1 n2", "n2"},
		"the master of a pair":  {"n1 n2", "n1"},
		"the switch":            {"n1 n2 v3", "n1 n2 v3"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, c.hosts, func(t *testing.T, w *testcluster.World) {
				o, stop := watched(w)
				defer stop()
				pull := func(out bool) {
					for _, h := range w.Hosts {
						if strings.Contains(c.cut, h.Name) {
							o.pullCable(h, out)
						}
					}
				}
				pull(true)
				time.Sleep(100 * time.Second)
				o.read += len(o.unread())
				pull(false)
				o.getsNoAlarm(api.CodeNoQuorum, api.CodeBoardLost)
			})
		})
	}
}

// TestNotifyNothingStaleAfterRecovery: the master returns from a pulled cable, and the cluster has gone on without it.
func TestNotifyNothingStaleAfterRecovery(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.Host("v3").Crash()
		o.pullCable(n1, true)
		// A call that fails in any other way than by silence may have been refused, and n1 cannot ask whether it was.
		port := n1.Agent.Cluster.Port
		_ = port.PostJSON(t.Context(), "nobody", notify.PathSync, nil, nil)
		if _, refused := port.Refusing(); !refused {
			t.Fatal("n1 suspects no refusal")
		}
		// The cable returns at the worst moment: as n1 connects to the owner.
		defer n1.DialBy(func(c net.Conn) net.Conn {
			if c.RemoteAddr().String() == o.ip {
				w.Isolate(n1, false)
			}
			return c
		})()
		time.Sleep(3 * time.Minute)
		n2.MustOrder(api.Order{Verb: api.VerbRecover, To: "n1,v3"})
		time.Sleep(18 * time.Second)
		o.read += len(o.unread())
		o.cutOff(false, n1)
		o.getsNoAlarm(api.CodeNoQuorum, api.CodeBoardLost)
	})
}

// watched starts a cluster of any size, and gives it a target.
func watched(w *testcluster.World) (o *owner, stop func() error) {
	n1 := w.Host("n1")
	n1.Adopt(100)
	w.Start()
	w.Until(2*time.Minute, "n2 replicates", func() bool { return w.Host("n2").CopyRevision() > 0 })
	o, stop = newOwner(w, "10.0.0.200")
	o.subscribe(n1)
	time.Sleep(alert.StartupTime + 10*time.Second)
	return o, stop
}
