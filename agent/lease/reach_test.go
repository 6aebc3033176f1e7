package lease

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestUnreachable(t *testing.T) {
	for name, c := range map[string]struct {
		witnesses   []Witness
		voters      int
		unreachable bool
		next        string
	}{
		"nobody answers":        {nil, 3, false, ""},
		"all get in":            {[]Witness{{"n1", true, true}, {"n2", true, true}}, 3, false, ""},
		"one is locked out":     {[]Witness{{"n1", false, true}, {"n2", true, true}}, 3, false, "n2 n1"},
		"all are locked out":    {[]Witness{{"n1", false, true}, {"n2", false, true}}, 3, true, "n2 n1"},
		"a second firewall":     {[]Witness{{"n1", false, true}, {"n2", false, false}}, 3, true, ""},
		"too few others answer": {[]Witness{{"n1", false, true}, {"n2", false, true}}, 4, true, ""},
	} {
		next := strings.Join(NextArbiters(c.witnesses, c.voters, "n1"), " ")
		if unreachable := IsUnreachable(c.witnesses); unreachable != c.unreachable || next != c.next {
			t.Errorf("%s: unreachable %v, next %q", name, unreachable, next)
		}
	}
	ready := CandidateReport{Node: "n1", Ready: true}
	if ready.AsUnreachable("n2").Ready || !ready.AsUnreachable("n1").Ready {
		t.Error("only the last holder may stay ready")
	}
}

// leadingArbiter has led since the time 0, while n2 holds the second term.
func leadingArbiter() *Arbiter {
	a := NewArbiter("v3", Timings{6 * time.Second}, Policy{MaxLag: 10 * time.Second, MaxFailovers: Unlimited})
	a.Step(0, Fact{Term: 2, Holder: "n2", Machine: 2, ServedTerm: 2, InSync: []string{"n2"}, Voters: 3})
	a.Step(0, Led{})
	return a
}

func TestSuspicion(t *testing.T) {
	const s = time.Second
	usual := Timings{6 * s}.ExpiryWait()
	for name, c := range map[string]struct {
		events []Suspected
		wait   time.Duration
	}{
		"the holder is off":       {[]Suspected{{2, false}}, usual},
		"nobody calls back":       {[]Suspected{{2, true}, {2, true}}, usual + 12*s},
		"a callback arrives":      {[]Suspected{{2, true}, {2, false}}, usual},
		"about an earlier holder": {[]Suspected{{1, true}}, usual},
	} {
		a := leadingArbiter()
		for _, e := range c.events {
			a.Step(3*s, e)
		}
		if got := a.Judge(4 * s).WaitUntil; got != c.wait {
			t.Errorf("%s: it waits for %v, want %v", name, got, c.wait)
		}
		if a.HolderIsSilent(s) || !a.HolderIsSilent(c.wait-1) || a.HolderIsSilent(c.wait) {
			t.Errorf("%s: the silence is examined outside of the wait, or not within it", name)
		}
	}
}

func TestWayBack(t *testing.T) {
	const s = time.Second
	missed := Probed{Ever: true, MissedFor: 40 * s, ReachedFor: 6 * s, Watched: true, Unreachable: true}
	but := func(change func(*Probed)) Probed {
		p := missed
		change(&p)
		return p
	}
	never := Probed{Unreachable: true}
	standby := CandidateReport{Ready: true, FreshAge: 45 * s}
	predecessor := CandidateReport{Reason: ReasonIncomplete, FreshAge: -1, OwnTerm: 1, OwnRevision: 7}
	for name, c := range map[string]struct {
		report  CandidateReport
		probes  []Probed
		follows bool
	}{
		"a standby":                   {standby, []Probed{missed, missed}, true},
		"it fell behind before":       {CandidateReport{Ready: true, FreshAge: 51 * s}, []Probed{missed, missed}, false},
		"it has restarted":            {CandidateReport{Ready: true, FreshAge: -1}, []Probed{missed, missed}, false},
		"it is unhealthy":             {CandidateReport{Reason: ReasonUnhealthy, FreshAge: 45 * s}, []Probed{missed, missed}, false},
		"one witness":                 {standby, []Probed{missed}, false},
		"one reaches the API":         {predecessor, []Probed{missed, missed, {OK: true, Ever: true}}, false},
		"nobody ever reached it":      {standby, []Probed{never, never}, false},
		"a witness without sightings": {standby, []Probed{missed, {Ever: true}}, false},
		"the holder can be called":    {standby, []Probed{but(func(p *Probed) { p.Unreachable = false }), {}}, false},
		"the predecessor":             {predecessor, []Probed{missed, never}, true},
		"it is unreachable, too":      {predecessor.AsUnreachable("n2"), []Probed{missed, never}, false},
		"clients have used it":        {predecessor, []Probed{but(func(p *Probed) { p.ReachedFor = 12 * s }), never}, false},
		"nobody saw it begin":         {predecessor, []Probed{but(func(p *Probed) { p.Watched = false }), never}, false},
		"it was long ago":             {predecessor, []Probed{but(func(p *Probed) { p.MissedFor = 2 * time.Hour }), never}, false},
	} {
		const now = time.Minute
		a := leadingArbiter()
		for i, p := range c.probes {
			p.From = fmt.Sprint("w", i)
			p.Term = 2
			a.Step(now, p)
		}
		c.report.Node = "n1"
		a.Step(now, Reported{c.report})
		if j := a.Judge(now); j.Possible != c.follows {
			t.Errorf("%s: possible %v, since %q", name, j.Possible, j.Why)
		}
	}
}
