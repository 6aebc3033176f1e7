package alert

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func problem(code api.Code, node string) api.Problem {
	return api.Problem{Severity: api.Warning, Code: code, Values: api.Values{Node: node}, What: string(code) + " " + node}
}

// sender drives a Watcher at the intervals that it asks for.
type sender struct {
	Watcher
	Observation
	ledger Ledger
	sent   []api.Notification // to people
	posted []api.Notification // to a webhook
}

func newSender(node string) *sender {
	return &sender{Status: api.Status{Cluster: "c", Node: node}, Members: []Member{{Node: "b"}}}
}

func (s *sender) step(problems []api.Problem) (n *api.Notification) {
	s.Now += s.Interval()
	s.Status.Problems = problems
	s.ledger, n = s.Observe(s.ledger, s.Observation, []string{"t"})
	if n == nil {
		return nil
	}
	s.posted = append(s.posted, *n)
	if !n.Quiet {
		s.sent = append(s.sent, *n)
	}
	return n
}

func (s *sender) see(d time.Duration, problems ...api.Problem) {
	for end := s.Now + d; s.Now < end; {
		s.step(problems)
	}
}

func (s *sender) expect(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, n := range s.sent {
		got = append(got, strings.TrimPrefix(n.Title, "[c] "))
	}
	s.sent = nil
	if !slices.Equal(got, want) {
		t.Errorf("sent %q, want %q", got, want)
	}
}

func TestHiddenProblemHasNotEnded(t *testing.T) {
	s := newSender("a")
	hot, app := problem(api.CodeCondition, "b"), problem(api.CodeAppDown, "")
	s.see(time.Minute, hot, app)
	s.see(time.Hour, problem(api.CodeMasterSilent, "b"))
	s.see(time.Minute, hot) // the master has not looked at its applications yet
	s.see(time.Hour, hot, app)
	s.expect(t, "app-down  (and 1 more)", "b is unreachable (and 1 more)", "Resolved: b is back (and 1 more)")
}

func TestShorterListHasNotEnded(t *testing.T) {
	both := api.Problem{Severity: api.Warning, Code: api.CodeVolumeUnprotected, Values: api.Values{Name: "a"}, What: "a/x, b/y"}
	rest := api.Problem{Severity: api.Warning, Code: api.CodeVolumeUnprotected, Values: api.Values{Name: "b"}, What: "b/y"}
	s := newSender("a")
	s.see(time.Minute, both)
	s.see(time.Hour, rest)
	s.expect(t, "a/x, b/y")

	s.ledger.Open[0].Key = "of an older release"
	s.see(time.Hour, rest)
	s.expect(t, "b/y")
	s.see(time.Hour)
	s.expect(t, "Resolved: a/x, b/y (and 1 more)")
}

// TestAddedValueHasNotEnded: a problem that release 8 has stored goes on, although this release gives it one more value.
func TestAddedValueHasNotEnded(t *testing.T) {
	for code, values := range map[api.Code]struct{ stored, now api.Values }{
		api.CodeBoardSetup:     {api.Values{Node: "b"}, api.Values{Node: "b", Name: "watchdog"}},
		api.CodeDomains:        {now: api.Values{Node: "b"}},
		api.CodeNotifyUnstored: {now: api.Values{Node: "b"}},
	} {
		t.Run(string(code), func(t *testing.T) {
			p := api.Problem{Severity: api.Warning, Code: code, Host: "b", Values: values.stored, What: "b has a fault"}
			s := newSender("a")
			s.see(time.Hour, p)
			posted := len(s.posted)
			p.Values = values.now
			s.see(time.Hour, p)
			for _, n := range s.posted[posted:] {
				t.Errorf("sent %q", n.Title)
			}
		})
	}
}

func TestWaitingApplicationIsAlwaysReported(t *testing.T) {
	lost, waits := problem(api.CodeBoardLost, "b"), problem(api.CodeAppWaitsLost, "b")
	s := newSender("a")
	s.see(time.Hour, lost, waits)
	s.expect(t, "app-waits.lost b (and 1 more)")

	s = newSender("a")
	s.see(time.Minute, lost)
	s.see(time.Hour, lost, waits)
	s.expect(t, "b is unreachable", "app-waits.lost b")
}

func TestStoppedBackupsAreReportedAfterTheirHost(t *testing.T) {
	lost := problem(api.CodeBoardLost, "b")
	s := newSender("a")
	s.see(time.Minute, lost)
	s.see(time.Hour, lost, problem(api.CodeBackupStopped, "b"))
	s.expect(t, "b is unreachable", "backup-stopped b")
}

func TestPoweroffIsQuiet(t *testing.T) {
	s := newSender("a")
	s.see(time.Minute, problem(api.CodeNoMaster, ""))
	s.see(3*time.Minute, problem(api.CodePoweringOff, ""))
	s.expect(t, "no-master ")
}

func TestExcusesEnd(t *testing.T) {
	s := newSender("a")
	s.Members = []Member{{Node: "b", Lost: true, Stopping: true}}
	off := problem(api.CodeBoardLost, "b")
	s.see(9*time.Minute, off, problem(api.CodeNoFailoverSwitchOn, "b"))
	s.expect(t)
	s.see(2*time.Minute, off)
	s.expect(t, "b was shut down and is still off")
	s.see(time.Minute, off, problem(api.CodeNoMaster, ""))
	s.expect(t, "no-master ")

	s = newSender("a")
	s.see(2*time.Minute, problem(api.CodeStandbyUnreadyWait, "b"))
	s.expect(t)
	s.see(2*time.Minute, problem(api.CodeStandbyUnreadyWait, "b"))
	s.expect(t, "standby-unready.wait b")
}

func TestFlappingThatStays(t *testing.T) {
	s := newSender("a")
	lost := problem(api.CodeBoardLost, "b")
	for range 50 {
		s.see(time.Minute, lost)
		s.see(time.Minute)
	}
	s.see(time.Hour, lost)
	s.see(time.Minute)
	const began, ended = "b is unreachable", "Resolved: b is back"
	s.expect(t, began, ended, began, ended, "Flapping: "+began, began, ended)
}

func TestMerge(t *testing.T) {
	for _, delivered := range []bool{false, true} {
		for merger := range 2 {
			sides := []*sender{newSender("a"), newSender("b")}
			sides[0].see(time.Minute, problem(api.CodeBoardLost, "b"))
			sides[1].see(time.Minute, problem(api.CodeNoQuorumAlone, ""))
			open := 1
			if delivered {
				sides[1].ledger = sides[1].ledger.Delivered("b", "t", sides[1].sent[0].ID)
				open++
			}
			s, other := sides[merger], sides[1-merger]
			l := other.ledger.Follow(s.Merge(s.Status.Node, s.ledger, other.ledger))
			if p := l.Pending("t"); len(l.Open) != open || len(p) != 1 || p[0].Sender != "a" {
				t.Errorf("delivered %v, merged by %s: %+v", delivered, s.Status.Node, l)
			}
		}
	}
}

func TestShortIsolationIsRefuted(t *testing.T) {
	majority, isolated := newSender("a"), newSender("b")
	majority.see(time.Minute)
	isolated.see(time.Minute, problem(api.CodeNoQuorumAlone, ""))
	if l := majority.Merge("a", majority.ledger, isolated.ledger); len(l.Open)+len(l.Queue) > 0 {
		t.Errorf("the majority adopts %+v", l)
	}
	if l := new(Watcher).Merge("c", Ledger{}, isolated.ledger); len(l.Queue) != 1 {
		t.Errorf("a successor that has seen nothing drops the message: %+v", l)
	}
}

func TestHalfHealedHostStaysIsolated(t *testing.T) {
	s := newSender("a")
	s.see(time.Second, problem(api.CodeNoQuorumAlone, ""))
	s.Restart()
	s.see(time.Minute, problem(api.CodeBoardLost, "b"))
	if s.Connected() || !s.ledger.Isolated {
		t.Errorf("its view counts as that of the majority: %+v", s.ledger)
	}
}

func TestElect(t *testing.T) {
	members := []Member{
		{Node: "a"}, {Node: "b", Eligible: true, Sends: true, Connected: true, Lost: true}, {Node: "c", Eligible: true, Stopping: true},
		{Node: "d", Eligible: true, Candidate: true, Starting: true}, {Node: "f", Eligible: true}, {Node: "e", Eligible: true},
		{Node: "g", Eligible: true, Candidate: true}, {Node: "h", Eligible: true, Sends: true}, {Node: "i", Eligible: true, Sends: true, Connected: true},
	}
	for i, want := range []string{"", "", "", "d", "f", "e", "g", "h", "i"} {
		if got := Elect(members[:i+1]); got != want {
			t.Errorf("of %d: %q, want %q", i+1, got, want)
		}
	}
}

func TestLimits(t *testing.T) {
	s := newSender("a")
	text := strings.Repeat("é\n\x1b", 500)
	for round := range maxQueued {
		var problems []api.Problem
		for i := range 300 {
			problems = append(problems, api.Problem{Code: api.CodeHook, Values: api.Values{Name: fmt.Sprint(round, i, text)}, What: text, Why: text, Do: text})
		}
		s.see(time.Minute, problems...)
	}
	for _, n := range s.sent {
		if len(n.Title+n.Message) > 4000 || strings.ContainsAny(n.Title, "\n\x1b") || strings.Contains(n.Message, "\né") {
			t.Fatalf("%q: %q", n.Title, n.Message)
		}
	}
	if encoded, _ := json.Marshal(s.ledger); len(encoded) > 900<<10 || len(s.ledger.Queue) != maxQueued {
		t.Errorf("the ledger has %d bytes and %d messages", len(encoded), len(s.ledger.Queue))
	}
}

// sabotage switches one protection off, from outside.
type sabotage struct{ forgetLedger, forgetEpisodes, ignoreStops bool }

// simHost fails, flaps and is shut down at random.
type simHost struct {
	Member
	flaps       bool
	since, next time.Duration
	told        api.AlertState
	messages    int // from the present sender
}

func (h *simHost) advance(rng *rand.Rand, now time.Duration, healing bool) {
	if now < h.next || healing && !h.Lost {
		return
	}
	h.Lost = !h.Lost
	h.Stopping = h.Lost && !h.flaps && rng.IntN(3) == 0
	seconds := 700 + rng.IntN(2000)
	if h.flaps {
		seconds = 35 + rng.IntN(90)
	} else if h.Lost {
		seconds = 1 + rng.IntN(500)
	}
	h.since, h.next = now, now+time.Duration(seconds)*time.Second
}

func (h *simHost) hear(state api.AlertState) error {
	h.messages++
	switch {
	case state == h.told:
		return fmt.Errorf("duplicate: %s %s", h.Node, state)
	case state != api.AlertEnded && h.Stopping:
		return fmt.Errorf("alarm for the shutdown of %s", h.Node)
	case (state == api.AlertEnded) == h.Lost:
		return fmt.Errorf("untrue: %s %s", h.Node, state)
	case h.flaps && h.messages > 7:
		return fmt.Errorf("flood about %s", h.Node)
	}
	h.told = state
	return nil
}

// play runs two hours of faults, handovers and clock jumps, then one of peace. It returns the first broken promise.
func play(seed uint64, off sabotage) error {
	rng := rand.New(rand.NewPCG(seed, 0))
	hosts := make([]simHost, 3+rng.IntN(6))
	for i := range hosts {
		hosts[i] = simHost{Node: fmt.Sprint(i), Candidate: true, flaps: rng.IntN(4) == 0, next: time.Duration(rng.IntN(900)) * time.Second, told: api.AlertEnded}
	}
	s := newSender("first")
	var handedOver time.Duration
	for s.Now < 3*time.Hour {
		healing := s.Now > 2*time.Hour
		if !healing && rng.IntN(150) == 0 {
			handedOver = s.Now
			s.Watcher = Watcher{}
			s.Status.Node = fmt.Sprint("sender", rng.IntN(3))
			s.At = time.Unix(rng.Int64N(4e9), 0)
			if off.forgetLedger {
				s.ledger = Ledger{}
			}
			for i := range hosts {
				hosts[i].messages = 0
			}
		}
		var problems []api.Problem
		s.Members = nil
		for i := range hosts {
			h := &hosts[i]
			h.advance(rng, s.Now, healing)
			m := h.Member
			m.Stopping = m.Stopping && !off.ignoreStops
			s.Members = append(s.Members, m)
			if h.Lost {
				problems = append(problems, problem(api.CodeNoFailoverSwitchOn, h.Node), problem(api.CodeWritesUnprotected, ""), problem(api.CodeBoardLost, h.Node))
			}
			if t := s.tracks[hostPrefix+h.Node]; t != nil && off.forgetEpisodes {
				t.episodes = 0
			}
		}
		if err := check(hosts, s.step(problems), s.Now, handedOver); err != nil {
			return err
		}
	}
	if len(s.ledger.Open) > 0 || len(s.tracks) > 0 {
		return fmt.Errorf("left over: %+v", s.ledger.Open)
	}
	return nil
}

func check(hosts []simHost, n *api.Notification, now, handedOver time.Duration) error {
	causes := map[string]api.AlertState{}
	if n != nil {
		for _, a := range n.Problems {
			causes[a.Cause] = a.State
		}
	}
	for i := range hosts {
		h := &hosts[i]
		if state, ok := causes[hostPrefix+h.Node]; ok {
			if err := h.hear(state); err != nil {
				return err
			}
			delete(causes, hostPrefix+h.Node)
		}
		if now-max(h.since, handedOver) >= time.Minute && h.told != api.AlertFlapping && !h.Stopping && h.Lost != (h.told == api.AlertBegan) {
			return fmt.Errorf("late: %+v at %v", *h, now)
		}
	}
	if len(causes) > 0 {
		return fmt.Errorf("effects reported as causes: %v", causes)
	}
	return nil
}

func TestSequences(t *testing.T) {
	for seed := range uint64(100) {
		if err := play(seed, sabotage{}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestNegativeControls(t *testing.T) {
	for want, off := range map[string]sabotage{"duplicate": {forgetLedger: true}, "flood": {forgetEpisodes: true}, "alarm": {ignoreStops: true}} {
		found := false
		for seed := uint64(0); seed < 20 && !found; seed++ {
			err := play(seed, off)
			found = err != nil && strings.HasPrefix(err.Error(), want)
		}
		if !found {
			t.Errorf("%+v causes no %s", off, want)
		}
	}
}
