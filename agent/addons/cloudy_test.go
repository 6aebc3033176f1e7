package addons_test

import (
	"context"
	"encoding/json"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/cloudy"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/test/testcluster"
)

// TestCloudy: two of three agents take part in Cloudy's ring, in which there is another bridge. The ring
// has each marked service once, also those of the third member. Every member lists the services of the ring
// once.
func TestCloudy(t *testing.T) {
	run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		for _, h := range w.Hosts[:2] {
			h.Config.Cloudy = config.Cloudy{Bridge: true, Join: []string{"10.0.9.9:5000"}, Port: 5000, MicroCloud: "ours", Publish: config.PublishMarked}
		}
		far, err := cloudy.NewBridge(cloudy.BridgeConfig{Node: "far", BindAddr: "10.0.9.9", Transport: w.NetOf(w.Hosts[0]).Gossip, Log: w.Hosts[0].Logger(),
			Here: cloudy.Here{Node: "far", MicroCloud: "theirs", Addr: netip.MustParseAddr("10.0.9.9")}})
		if err != nil {
			t.Fatal(err)
		}
		far.Publish([]cloudy.Entry{{Name: "Radio", Type: "_radio._tcp", Port: 8000, TXT: []string{"a=b"}}})
		done := make(chan struct{})
		ctx, cancel := context.WithCancel(context.Background())
		go func() { defer close(done); far.Run(ctx) }()
		defer func() { cancel(); <-done }()
		w.Hosts[0].Adopt(100)
		w.Start()
		for i, h := range w.Hosts {
			h.Catalog().Set(catalog.File, []catalog.Entry{
				{ID: "a", Name: "Shop of " + h.Name, Type: "_http._tcp", Port: 80 + i, Public: true},
				{ID: "b", Name: "Secret of " + h.Name, Type: "_http._tcp", Port: 90 + i},
				{ID: "c", Name: "Broken of " + h.Name, Type: "_http._tcp", Port: 99, Public: true, Health: catalog.Failing},
			}, nil)
		}
		ring := func() (names []string) {
			for _, e := range far.Entries() {
				names = append(names, e.Name+"@"+e.Addrs[0].String()+"/"+e.MicroCloud)
			}
			return names
		}
		want := "Shop_of_n1@10.0.0.1/ours Shop_of_v3@10.0.0.3/ours Shop_of_n2@10.0.0.2/ours"
		defer func() { t.Logf("the ring has %s; the far bridge is %+v", strings.Join(ring(), " "), far.Status()) }()
		w.Until(2*time.Minute, "the ring has what was marked, once", func() bool { return strings.Join(ring(), " ") == want })
		w.Until(2*time.Minute, "everybody lists the radio, once", func() bool {
			for _, h := range w.Hosts {
				n := 0
				for _, e := range h.Catalog().All() {
					if e.Origin == catalog.Cloudy {
						n++
						if e.Name != "Radio" || e.MicroCloud != "theirs" || e.Port != 8000 {
							return false
						}
					}
				}
				if n != 1 {
					return false
				}
			}
			return true
		})
		// It stays so.
		time.Sleep(time.Minute)
		if got := strings.Join(ring(), " "); got != want {
			t.Errorf("later the ring has %s", got)
		}
		// Each stream may cost much memory, so one address gets few.
		var refused atomic.Int32
		for range 50 {
			c, err := w.Net.Dialer("10.0.9.66")(t.Context(), "tcp", "10.0.0.2:5000")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			go func() {
				if _, err := c.Read(make([]byte, 1)); err != nil {
					refused.Add(1)
				}
			}()
		}
		time.Sleep(time.Second)
		if n := refused.Load(); n < 45 {
			t.Errorf("%d of 50 streams from one address were refused", n)
		}
		// n1 published the services of v3, too. Now the other bridge does.
		w.Host("n1").Crash()
		w.Until(3*time.Minute, "n2 publishes the services of v3", func() bool { return strings.Join(ring(), " ") == "Shop_of_n2@10.0.0.2/ours Shop_of_v3@10.0.0.3/ours" })
		if b, err := json.Marshal(far.Status().Unreadable); err != nil || string(b) != "null" {
			t.Errorf("not readable: %s %v", b, err)
		}
	})
}
