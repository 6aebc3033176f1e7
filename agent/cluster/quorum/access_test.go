package quorum

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestAccess: names are unique, the number is limited, and a revoked access is gone.
func TestAccess(t *testing.T) {
	now := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	give := func(name string, until time.Time) Command {
		c := GiveAccess(Access{Name: name, Serial: "ab12", Role: "operator", Expires: until, By: "ann@n1"})
		c.At = now
		return c
	}
	s := State{Cluster: "home"}
	must := func(c Command, refused string) {
		t.Helper()
		raw, err := c.encode()
		if err == nil {
			c, err = decode(raw)
		}
		next := s
		if err == nil {
			next, err = s.apply(c)
		}
		if (err == nil) != (refused == "") || err != nil && !strings.Contains(err.Error(), refused) {
			t.Fatalf("%v, want %q", err, refused)
		}
		s = next
		if err := s.check(); err != nil {
			t.Fatalf("what came out cannot be restored: %v", err)
		}
	}
	must(give("laptop", now.Add(time.Hour)), "")
	must(give("laptop", now.Add(time.Hour)), "called laptop already")
	must(RevokeAccess("phone", "ann@n1"), "no access called phone")
	must(RevokeAccess("laptop", "ann@n1"), "")
	if len(s.Access) != 0 {
		t.Errorf("%+v remains", s.Access)
	}
	must(give("old", now.Add(-time.Hour)), "")
	must(give("old", now.Add(time.Hour)), "") // replaces the expired one
	if len(s.Access) != 1 || !s.Access[0].At.Equal(now) {
		t.Errorf("%+v", s.Access)
	}
	must(give("ended", now.Add(-time.Minute)), "")
	for i := len(s.Access); i < maxAccesses; i++ {
		must(give(fmt.Sprint("x", i), now.Add(time.Hour)), "")
	}
	must(give("one-more", now.Add(time.Hour)), "") // replaces the expired one
	must(give("too-many", now.Add(time.Hour)), "32 accesses")
	for _, bad := range []Access{
		{Name: "a b", Serial: "1", Role: "viewer", Expires: now}, {Name: "a", Role: "viewer", Expires: now},
		{Name: "a", Serial: "1", Expires: now}, {Name: "a", Serial: "1", Role: "viewer"},
		{Name: "a", Serial: "1", Role: "viewer", Expires: now, Nodes: make([]string, maxLimits+1)},
		{Name: "a", Serial: "1", Role: "viewer\x1b", Expires: now},
	} {
		if bad.check() == nil {
			t.Errorf("%+v was taken", bad)
		}
	}
	if (Command{Op: OpAccess}).check() == nil {
		t.Error("an access without one was taken")
	}
}

// TestRemovedByForce: the accesses and tokens that were created through the removed member go with
// it, and so does the token with which it joined: a thief of the board may know all of them.
func TestRemovedByForce(t *testing.T) {
	now := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	for _, force := range []bool{false, true} {
		x := &changes{t: t, s: State{Cluster: "home"}, now: now}
		for id, by := range map[string]string{"CAMEBYIT": "ann@n1", "MADEONIT": "eve@n3", "THEOTHER": "ann@xn3"} {
			x.do(NewToken(Token{ID: id, Key: key(9), Until: now.Add(time.Hour), Uses: 5}, by), "")
		}
		x.do(Admit("CAMEBYIT", "n3", key(3)), "")
		for name, by := range map[string]string{"back-door": "eve@n3", "laptop": "ann@n1"} {
			x.do(GiveAccess(Access{Name: name, Serial: "1", Role: "admin", Expires: now.Add(time.Hour), By: by}), "")
		}
		// An access that was created there creates others elsewhere, and is then revoked.
		x.do(GiveAccess(Access{Name: "second", Serial: "1", Role: "admin", Expires: now.Add(time.Hour), By: "back-door from 10.0.0.9:50000@n1"}), "")
		x.do(RevokeAccess("back-door", "eve@n3"), "")
		x.do(NewToken(Token{ID: "WITHSECD", Key: key(9), Until: now.Add(time.Hour), Uses: 5}, "second from 10.0.0.9:50000@n2"), "")
		c := Expel("n3", "ann@n1", "stolen")
		c.Force = force
		x.do(c, "")
		refused := map[bool]string{true: "was withdrawn"}[force]
		x.do(Admit("CAMEBYIT", "n4", key(4)), refused)
		x.do(Admit("MADEONIT", "n5", key(5)), refused)
		x.do(Admit("WITHSECD", "n7", key(7)), refused)
		x.do(Admit("THEOTHER", "n6", key(6)), "")
		if got := len(x.s.Access); got != map[bool]int{false: 2, true: 1}[force] {
			t.Errorf("removed by force %v: %+v", force, x.s.Access)
		}
	}
}
