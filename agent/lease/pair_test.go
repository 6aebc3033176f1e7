package lease

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// pairWorld simulates a master, its standby and their tiebreaker, with the real state machines. Cables, a firewall and the
// tiebreaker fail, messages are late, processes stall and restart, and the clocks drift. The assumption of pair.go holds.
type pairWorld struct {
	*rand.Rand
	timings Timings
	now     Time
	queue   pairEvents
	trace   []string
	calm    bool // the faults have ended

	m, s      pairHost
	routerOff bool
	firewall  [2]bool // drops calls, and answers
	delay     Time    // of a message, at most

	master   *PairMaster
	onDisk   bool // the record of P2
	calling  bool
	wanted   bool
	leaseEnd Time // in real time
	alone    bool // M has acknowledged a write that S lacks

	standby  *PairStandby
	tookOver bool

	broken string
}

type pairHost struct {
	ppm               int64
	run               int // grows with each start of its agent
	off, unplugged    bool
	stalledUntil      Time
	answered, claimed bool // in its socket
}

func (h *pairHost) clock(now Time) Time { return time.Hour + now + now*Time(h.ppm)/1_000_000 }
func (h *pairHost) onLAN() bool         { return !h.off && !h.unplugged }

type pairEvent struct {
	at Time
	do func()
}

type pairEvents []pairEvent

func (q pairEvents) Len() int           { return len(q) }
func (q pairEvents) Less(i, j int) bool { return q[i].at < q[j].at }
func (q pairEvents) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *pairEvents) Push(e any)        { *q = append(*q, e.(pairEvent)) }
func (q *pairEvents) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

func (w *pairWorld) after(d Time, do func()) { heap.Push(&w.queue, pairEvent{w.now + d, do}) }

// on runs do in the agent of h that runs now, once that is not stalled.
func (w *pairWorld) on(h *pairHost, d Time, do func()) {
	run := h.run
	w.after(d, func() {
		switch {
		case h.off || h.run != run:
		case w.now < h.stalledUntil:
			w.on(h, h.stalledUntil-w.now, do)
		default:
			do()
		}
	})
}

// pause returns how long h sleeps towards a time of its clock. No call brings that time nearer than a renewal.
func (w *pairWorld) pause(h *pairHost, until Time) Time {
	return min(w.timings.RenewInterval(), max(0, until-h.clock(w.now))) + time.Millisecond
}

func (w *pairWorld) upTo(d Time) Time { return Time(w.Int64N(int64(d) + 1)) }

func (w *pairWorld) note(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf("%.3f %s", w.now.Seconds(), fmt.Sprintf(format, args...)))
}

func (w *pairWorld) startMaster() {
	w.m.run++
	w.master = NewPairMaster(w.timings, w.onDisk)
	w.calling = false
	var renew, claim func()
	renew = func() {
		w.renew()
		w.on(&w.m, w.timings.RenewInterval(), renew)
	}
	claim = func() {
		if now := w.m.clock(w.now); now >= w.master.Wake() {
			w.master.Claim(now, w.m.answered)
			w.m.answered = w.m.onLAN() && !w.routerOff
			w.s.claimed = w.s.claimed || (w.m.onLAN() && w.s.onLAN())
			w.serve(w.now)
		}
		w.on(&w.m, w.pause(&w.m, w.master.Wake()), claim)
	}
	w.on(&w.m, w.upTo(time.Second), renew)
	w.on(&w.m, 0, claim)
}

// serve extends the lease for a renewal from sent, if that is covered. A free master writes without S.
func (w *pairWorld) serve(sent Time) {
	if w.master.Covered() >= w.m.clock(sent) {
		w.leaseEnd = max(w.leaseEnd, sent+w.timings.TTL*1_000_000/Time(1_000_000+w.m.ppm))
	}
	if w.master.Bond() == 0 && !w.master.Invited() {
		w.onDisk = false
		w.alone = true
	}
}

func (w *pairWorld) renew() {
	w.serve(w.now)
	if w.calling {
		return
	}
	if w.master.Invited() && w.wanted { // S has caught up
		w.onDisk = true
		w.alone = false
	}
	sent := w.now
	call := w.master.Call(w.m.clock(sent), w.wanted)
	w.m.answered = w.m.answered && w.master.Wake() <= w.m.clock(sent)+w.timings.RenewInterval()/2
	w.calling = true
	open := true
	end := func() {
		w.calling = w.calling && !open
		open = false
	}
	w.on(&w.m, w.timings.TTL/3, end)
	run := w.m.run
	w.send(0, &w.s, func() {
		if w.tookOver {
			return
		}
		w.s.answered, w.s.claimed = false, false
		answer := w.standby.Called(w.s.clock(w.now), call, w.calm || w.IntN(50) > 0)
		w.send(1, &w.m, func() {
			if open && w.m.run == run {
				end()
				w.master.Answered(w.m.clock(w.now), w.m.clock(sent), answer)
				w.serve(sent)
			}
		})
	})
}

// send delivers a call (way 0) or an answer. TCP repeats it for some time, also after the caller has given up.
func (w *pairWorld) send(way int, to *pairHost, deliver func()) {
	giveUp := w.now + w.upTo(2*w.timings.TTL)
	var try func()
	try = func() {
		if w.m.onLAN() && w.s.onLAN() && !w.firewall[way] {
			w.on(to, w.upTo(w.delay), deliver)
		} else if w.now < giveUp {
			w.after(w.timings.pairRound()+w.upTo(w.timings.RenewInterval()), try)
		}
	}
	try()
}

func (w *pairWorld) startStandby() {
	w.s.run++
	w.standby = NewPairStandby(w.timings)
	var watch func()
	watch = func() {
		if now := w.s.clock(w.now); now >= w.standby.Wake() {
			w.standby.Watch(now, w.s.answered, w.s.claimed)
			w.s.answered, w.s.claimed = w.s.onLAN() && !w.routerOff, false
		}
		if w.standby.Lost() && !w.tookOver {
			w.note("S takes over")
			w.tookOver = true
		}
		w.on(&w.s, w.pause(&w.s, w.standby.Wake()), watch)
	}
	w.on(&w.s, 0, watch)
}

// fault begins one of the faults, and plans its end.
func (w *pairWorld) fault() {
	host, start := &w.m, w.startMaster
	if w.IntN(2) == 0 {
		host, start = &w.s, w.startStandby
	}
	lasts := w.upTo([]Time{w.timings.RenewInterval(), w.timings.TTL, 3 * w.timings.TTL}[w.IntN(3)])
	kind := w.IntN(8)
	w.note("fault %d, on M: %v, for %v", kind, host == &w.m, lasts)
	set := func(flag *bool) {
		*flag = true
		w.after(lasts, func() { *flag = false })
	}
	switch kind {
	case 0, 1:
		set(&host.unplugged)
	case 2:
		set(&w.routerOff)
	case 3:
		set(&w.firewall[w.IntN(2)])
	case 4:
		host.stalledUntil = w.now + lasts
	case 5:
		host.off = true
		if host == &w.m {
			w.leaseEnd = 0
		}
		w.after(lasts, func() { host.off = false; start() })
	case 6:
		w.delay = w.upTo(w.timings.TTL)
		w.after(lasts, func() { w.delay = time.Millisecond })
	case 7:
		w.wanted = false
		w.after(lasts, func() { w.wanted = true })
	}
}

// run plays until the given time, or until a promise is broken.
func (w *pairWorld) run(until Time) {
	for w.broken == "" && w.queue[0].at <= until {
		e := heap.Pop(&w.queue).(pairEvent)
		w.now = e.at
		e.do()
		switch {
		case w.tookOver && w.now < w.leaseEnd:
			w.broken = "two masters"
		case w.tookOver && w.alone:
			w.broken = "a write is lost"
		}
	}
	w.now = max(w.now, until)
}

// newPairWorld returns a pair that has its bond.
func newPairWorld(seed uint64) *pairWorld {
	w := &pairWorld{Rand: rand.New(rand.NewPCG(seed, 127)), delay: time.Millisecond, wanted: true, calm: true}
	w.timings = Timings{[]Time{3, 6, 6, 10}[w.IntN(4)] * time.Second}
	w.m.ppm, w.s.ppm = w.Int64N(20_001)-10_000, w.Int64N(20_001)-10_000
	w.startMaster()
	w.startStandby()
	w.run(w.timings.TTL + w.upTo(w.timings.TTL))
	return w
}

// flicker has S miss a moment in which M may go on alone, and then cuts M off.
func (w *pairWorld) flicker() {
	w.firewall[1] = true
	w.after(w.upTo(w.timings.TTL/2), func() {
		w.s.unplugged = true
		w.after(w.upTo(w.timings.TTL/3), func() {
			w.note("the cables change")
			w.s.unplugged, w.m.unplugged = false, true
			w.after(2*w.timings.TTL, func() { w.m.unplugged, w.firewall[1] = false, false })
		})
	})
}

// playPair plays a burst of faults. Once they have ended, one of the hosts has to serve.
func playPair(seed uint64) *pairWorld {
	w := newPairWorld(seed)
	w.calm = false
	if seed%4 == 0 {
		w.flicker()
	} else {
		for range 1 + w.IntN(7) {
			w.after(w.upTo(3*w.timings.TTL/2), w.fault)
		}
	}
	w.run(w.now + 5*w.timings.TTL)
	w.calm = true
	w.run(w.now + 3*w.timings.TTL)
	if w.broken == "" && !w.tookOver && (w.now >= w.leaseEnd || !w.master.Accepted()) {
		w.broken = "the pair has not healed"
	}
	return w
}

func TestPairSchedules(t *testing.T) {
	takeovers := 0
	const seeds = 4000
	for seed := range uint64(seeds) {
		w := playPair(seed)
		if w.broken != "" {
			t.Fatalf("seed %d: %s at %v: %q", seed, w.broken, w.now, w.trace)
		}
		if w.tookOver {
			takeovers++
		}
	}
	if takeovers < seeds/20 || takeovers > seeds/2 {
		t.Errorf("%d of %d schedules had a takeover", takeovers, seeds)
	}
}

// TestPairSingleLoss: the host that is left serves, the master without a gap, and the standby when the lease has ended.
func TestPairSingleLoss(t *testing.T) {
	for seed := range uint64(200) {
		w := newPairWorld(seed)
		w.s.off = true
		for end := w.now + 2*w.timings.TTL; w.now < end; w.run(w.now + w.timings.pairRound()) {
			if w.now >= w.leaseEnd-w.timings.StopBefore() {
				t.Fatalf("seed %d: the master begins to stop at %v", seed, w.now)
			}
		}
		w = newPairWorld(seed)
		w.m.unplugged = true
		if w.run(w.now + w.timings.ExpiryWait() + w.timings.pairRound()); !w.tookOver || w.broken != "" {
			t.Fatalf("seed %d: took over: %v; %s", seed, w.tookOver, w.broken)
		}
	}
}

// entersDeclinedBond delivers an offer after the call that has ended it.
func entersDeclinedBond() bool {
	timings := Timings{6 * time.Second}
	m, s := NewPairMaster(timings, false), NewPairStandby(timings)
	now := time.Hour
	m.Answered(now, now, s.Called(now, m.Call(now, true), true))
	offer := m.Call(now, true)
	now += time.Second
	m.Answered(now, now, s.Called(now, m.Call(now, false), true))
	return s.Called(now, offer, true).Bond != m.Bond()
}

func TestPairLateOffer(t *testing.T) {
	if entersDeclinedBond() {
		t.Error("the standby has a bond with a master that is free")
	}
}

// lapsesByRenewalIn reports whether the only voter proves the end of a volume's lease after bond 2, by a renewal in the
// given one. Between two bonds the host may have given its lease no end.
func lapsesByRenewalIn(renewedIn Bond) bool {
	witness := VolumeWitness{TTL: time.Second, Silent: time.Hour, Voters: []string{"n1"}, Bond: renewedIn}
	q := VolumeQuestion{Host: "n1", Voters: []string{"n2"}, Bond: 2, Witnesses: map[string]VolumeWitness{"n2": witness}}
	_, err := q.Lapsed()
	return err == nil
}

func TestPairVolumeLease(t *testing.T) {
	if lapsesByRenewalIn(0) || lapsesByRenewalIn(1) || !lapsesByRenewalIn(2) {
		t.Error("a lease has to lapse by a renewal of the last bond, and by no other")
	}
}
