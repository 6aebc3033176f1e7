package catalog

import (
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// TestOrphans checks that of a lost member only the Services of Kubernetes at an address of the
// cluster stay in the list, for a limited time and until another member offers some.
func TestOrphans(t *testing.T) {
	entry := func(id string, o Origin, addrs ...netip.Addr) Entry {
		return Entry{ID: id, Name: id, Type: "_http._tcp", Port: 80, Origin: o, Health: OK, Owner: "n1", Node: "n1", Addrs: addrs}
	}
	vip := netip.MustParseAddr("10.0.0.100")
	fresh := func() *Catalog {
		c := New(Config{Node: "n4", Log: slog.New(slog.DiscardHandler)})
		c.total = 3
		c.remotes["n1"] = &remote{alive: true, entries: []Entry{entry("web", Kubernetes, vip), entry("own", Kubernetes), entry("file", File, vip)}}
		return c
	}
	names := func(c *Catalog) (out string) {
		for _, e := range c.All() {
			out += e.Name + "@" + e.Owner + " "
		}
		return out
	}
	lost := []Member{{Node: "n1", Tag: "?"}}
	c := fresh()
	c.updateMembers(lost, time.Now())
	if got := names(c); got != "web@n1 " || c.All()[0].Why == "" {
		t.Errorf("lost: %q, %+v", got, c.All())
	}
	c.updateMembers([]Member{{Node: "n1", Alive: true, Tag: "?"}}, time.Now())
	if got := names(c); got != "file@n1 own@n1 web@n1 " {
		t.Errorf("back: %q", got)
	}
	c.updateMembers(lost, time.Now().Add(-keepOrphans))
	if got := names(c); got != "" {
		t.Errorf("lost for long: %q", got)
	}
	c = fresh()
	c.updateMembers(lost, time.Now())
	c.Set(Kubernetes, []Entry{{ID: "chat", Name: "chat", Type: "_http._tcp", Port: 1}}, nil)
	if got := names(c); got != "chat@n4 " {
		t.Errorf("the next master offers its own: %q", got)
	}
	c = fresh()
	c.updateMembers([]Member{{Node: "n1", Left: true, Tag: "?"}}, time.Now())
	if got := names(c); got != "" {
		t.Errorf("left on purpose: %q", got)
	}
}

// Readers of the catalog do not poll, so it signals also what changes without a new list.
func TestSignalsWithoutNewList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{Node: "n4", Log: slog.New(slog.DiscardHandler)})
		c.remotes["n1"] = &remote{alive: true}
		for i, step := range []struct {
			member Member
			after  time.Duration
			signal bool
		}{
			{Member{Node: "n1", Addr: "10.0.0.1", Alive: true}, 0, true},
			{Member{Node: "n1", Addr: "10.0.0.1", Alive: true}, time.Hour, false},
			{Member{Node: "n1", Addr: "10.0.0.2", Alive: true}, 0, true},
			{Member{Node: "n1", Addr: "10.0.0.2"}, keepOrphans, true},
		} {
			c.updateMembers([]Member{step.member}, time.Now())
			time.Sleep(step.after)
			synctest.Wait()
			if got := len(c.changes) > 0; got != step.signal {
				t.Fatalf("step %d: signal = %v", i, got)
			}
			if step.signal {
				<-c.changes
			}
		}
	})
}
