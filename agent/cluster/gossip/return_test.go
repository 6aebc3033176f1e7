package gossip

import (
	"testing"
	"testing/synctest"
	"time"
)

// startThree returns when all three see each other.
func (l *lab) startThree() (a, b, c *host) {
	a = l.start("a", 1)
	b = l.start("b", 2, addr(1))
	c = l.start("c", 3, addr(1))
	l.eventually("three joined", time.Minute, allSee(a, b, c))
	return a, b, c
}

// TestReturnThroughRestartedMember: c returns through a, which has forgotten that c failed. b has not.
func TestReturnThroughRestartedMember(t *testing.T) {
	for range 30 { // Serf lists the members in a random order
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			l := newLab(t, dir)
			a, b, c := l.startThree()
			time.Sleep(time.Minute) // a new member calls the others more often
			c.stop()
			l.eventually("c is missed", time.Minute, func() bool { return b.sees("c") == Failed })
			time.Sleep(3 * time.Second) // the news of it dies down
			a.stop()
			a = l.start("a", 1, addr(2))
			time.Sleep(23 * time.Second)
			l.nw.SetFirewall(ip(3), true) // or b may happen to call c
			c = l.start("c", 3, addr(1))
			l.eventually("c is back", 2*longestWait, allSee(a, b, c))
			stopAll(a, b, c)
		})
	}
}

// TestHeardMemberReturns: a member that calls is back long before the pool would have tried it.
func TestHeardMemberReturns(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, dir)
		a, b, c := l.startThree()
		links := func(change func(from, to string)) {
			for _, other := range []string{ip(1), ip(2)} {
				change(other, ip(3))
				change(ip(3), other)
			}
		}
		for range 5 { // the pool may try it just then
			links(l.nw.Cut)
			l.eventually("c is missed", 2*time.Minute, func() bool { return a.sees("c") == Failed && c.sees("a") == Failed })
			time.Sleep(2 * time.Minute)
			links(l.nw.Heal)
			a.Heard("c")
			l.eventually("c is back", 5*time.Second, func() bool { return a.sees("c") == Alive })
			l.eventually("all know it", time.Minute, allSee(a, b, c))
		}
		stopAll(a, b, c)
	})
}
