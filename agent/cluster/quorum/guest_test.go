package quorum

import (
	"testing"
	"time"
)

// TestGuests: a member's token decides whether it is a guest, until it is removed; and a guest
// cannot replace a member.
func TestGuests(t *testing.T) {
	x := &changes{t: t, s: State{Cluster: "home"}, now: time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)}
	token := func(id string, guest bool, replace string) Command {
		return NewToken(Token{ID: id, Key: key(9), Until: x.now.Add(time.Hour), Uses: 2, Guest: guest, Node: replace, Replace: replace != ""}, "ann")
	}
	guests := func(want ...string) {
		t.Helper()
		for _, m := range x.s.Trust.Members {
			if is := len(want) > 0 && want[0] == m.Node; m.Guest != is || x.s.Trust.Guest(m.Node) != is {
				t.Errorf("%+v", m)
			}
		}
	}
	x.do(Enrol("n1", key(1), ""), "")
	x.do(token("AAAAAAAA", true, ""), "")
	x.do(token("BBBBBBBB", false, ""), "")
	x.do(token("CCCCCCCC", true, "n1"), "a guest takes nobody's place")
	x.do(Admit("AAAAAAAA", "n1", key(2)), "a member called n1 already")
	x.do(Admit("AAAAAAAA", "g1", key(2)), "")
	guests("g1")
	x.do(Admit("AAAAAAAA", "g1", key(2)), "") // the answer was lost
	x.do(Admit("BBBBBBBB", "g1", key(2)), "a member called g1 already")
	x.do(Enrol("g1", key(2), ""), "enrolled already")
	x.do(RevokeToken("", "ann"), "")
	guests("g1")
	x.do(Expel("g1", "ann", ""), "")
	x.do(Enrol("g1", key(2), ""), "was removed")
	x.do(token("DDDDDDDD", false, ""), "")
	x.do(Admit("DDDDDDDD", "g1", key(3)), "")
	guests()
}
