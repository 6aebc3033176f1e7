package quorum

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// servers and peers are written as words: "n1" a voter, "n1-" a non-voter;
// peers: flags after a colon: v wants to vote, c candidate, a away for long, y young, or away for a moment, s wants
// to vote soon.
func servers(words string) (out []Server) {
	for w := range strings.FieldsSeq(words) {
		name, non := strings.CutSuffix(w, "-")
		out = append(out, Server{name, !non})
	}
	return out
}

func peers(words string) (out []Peer) {
	for w := range strings.FieldsSeq(words) {
		name, flags, _ := strings.Cut(w, ":")
		p := Peer{Node: name, WantsVoter: strings.Contains(flags, "v"), Candidate: strings.Contains(flags, "c"), Away: strings.Contains(flags, "a"), WantsVoteSoon: strings.Contains(flags, "s"), StableFor: time.Hour}
		if strings.Contains(flags, "y") {
			p.StableFor = time.Second
		}
		out = append(out, p)
	}
	return out
}

func show(steps []Step) string {
	var out []string
	for _, s := range steps {
		out = append(out, map[StepKind]string{AddNonvoter: "+", AddVoter: "!", Demote: "-", Remove: "x"}[s.Do]+s.Node)
	}
	return strings.Join(out, " ")
}

func TestPlan(t *testing.T) {
	for _, tc := range []struct{ name, servers, alive, holder, want string }{
		{"alone", "n1", "n1:vc", "n1", ""},
		{"two stay one voter", "n1", "n1:vc n2:vc", "n1", "+n2"},
		{"two, and so they rest", "n1 n2-", "n1:vc n2:vc", "n1", ""},
		{"the third makes a pair", "n1 n2-", "n1:vc n2:vc n3:v", "n1", "+n3"},
		{"and is promoted with the second", "n1 n2- n3-", "n1:vc n2:vc n3:v", "n1", "!n3 !n2"},
		{"nobody new at three", "n1 n2 n3", "n1:vc n2:vc n3:v", "n1", ""},
		{"a fourth waits", "n1 n2 n3", "n1:vc n2:vc n3:v n4:v", "n1", "+n4"},
		{"four rest at three", "n1 n2 n3 n4-", "n1:vc n2:vc n3:v n4:v", "n1", ""},
		{"five", "n1 n2 n3 n4- n5-", "n1:vc n2:vc n3:v n4:v n5:v", "n1", "!n4 !n5"},
		{"three shrink to the holder", "n1 n2 n3", "n1:vc n2:vc n3:a", "n1", "-n3 -n2"},
		{"also without its standby", "n1 n2 n3", "n1:vc n2:a n3:v", "n1", "-n2 -n3"},
		{"not after a moment", "n1 n2 n3", "n1:vc n2:vc n3:ay", "n1", ""},
		{"not while the holder is away", "n1 n2 n3", "n1:a n2:vc n3:v", "n1", ""},
		{"and grow again", "n1 n2- n3-", "n1:vc n2:vc n3:v", "n1", "!n3 !n2"},
		{"never six", "n1 n2 n3 n4 n5", "n1:vc n2:vc n3:v n4:v n5:v n6:v n7:v", "n1", ""},
		{"a candidate without a vote is a non-voter", "n1", "n1:vc n2:c", "n1", "+n2"},
		{"a candidate beyond five voters too", "n1 n2 n3 n4 n5", "n1:v n2:v n3:v n4:v n5:v n6:vc", "n1", "+n6"},
		{"who does neither is left out", "n1", "n1:vc n2:", "n1", ""},
		{"non-candidates first", "n1 a- b- c- d-", "n1:vc a:vc b:vc c:v d:v", "n1", "!c !d !a !b"},
		{"the holder last", "n1 a- b- c-", "n1:v a:vc b:vc c:vc", "a", "!b !c"},
		{"the young wait", "n1", "n1:vc n2:vy n3:vy", "n1", ""},
		{"one away changes nothing", "n1 n2 n3", "n1:vc n2:vc", "n1", ""},
		{"one away for a moment is not replaced", "n1 n2 n3 n4-", "n1:vc n2:vc n3:ay n4:v", "n1", ""},
		{"one away for long is replaced", "n1 n2 n3 n4-", "n1:vc n2:vc n3:a n4:v", "n1", "!n4 -n3"},
		{"by a member that gets the state first", "n1 n2 n3", "n1:vc n2:vc n3:a n4:v", "n1", "+n4"},
		{"by no candidate, if another is there", "n1 n2 n3 n4- n5- n6-", "n1:vc n2:vc n3:a n4:vyc n5:c n6:v", "n1", "!n6 -n3"},
		{"the replacement was interrupted", "n1 n2 n3 n4", "n1:vc n2:vc n3:a n4:v", "n1", "-n3"},
		{"one of five is replaced", "n1 n2 n3 n4 n5 n6-", "n1:v n2:v n3:v n4:v n5:a n6:v", "n1", "!n6 -n5"},
		{"two of five are, one after the other", "n1 n2 n3 n4 n5 n6- n7-", "n1:v n2:v n3:v n4:a n5:a n6:v n7:v", "n1", "!n6 -n4"},
		{"who was replaced is in reserve", "n1 n2 n3- n4", "n1:vc n2:vc n3:v n4:v", "n1", ""},
		{"without a majority nothing can be changed", "n1 n2 n3 n4-", "n1:vc n2:a n3:a n4:v", "n1", ""},
		{"a small board that joins three candidates waits", "n1 n2 n3 n4-", "n1:vc n2:vc n3:vc n4:v", "n1", ""},
		{"one away, two new: five", "n1 n2 n3 n4- n5-", "n1:vc n2:vc n4:v n5:v", "n1", "!n4 !n5"},
		{"an interrupted pair goes on", "n1 n2 n3-", "n1:vc n2:vc n3:v", "n1", "!n3"},
		{"two voters become one", "n1 n2", "n1:vc n2:vc", "n1", "-n2"},
		{"the holder keeps the vote", "n1 n2", "n1:vc n2:vc", "n2", "-n1"},
		{"two voters, one away: nothing can be agreed", "n1 n2", "n1:vc", "n1", ""},
		{"two voters, the third comes soon", "n1 n2", "n1:vc n2:vc n3:vy", "n1", ""},
		{"two voters, the third is here", "n1 n2", "n1:vc n2:vc n3:v", "n1", "+n3"},
		{"four voters become three, a candidate goes", "n1 n2 n3 n4", "n1:vc n2:v n3:v n4:vc", "n1", "-n4"},
		{"who does not want to vote is relieved", "n1 n2 n3 n4-", "n1:vc n2:vc n3: n4:v", "n1", "!n4 -n3"},
		{"relieved without another", "n1 n2 n3", "n1:vc n2:vc n3:", "n1", "-n3 -n2"},
		{"who forgot its vote loses it, nobody else does", "n1 n2 n3", "n1:vc n2:vc n3:s", "n1", "-n3"},
		{"and the others wait for it", "n1 n2 n3-", "n1:vc n2:vc n3:s", "n1", ""},
		{"not while the others could not agree alone", "n1 n2 n3", "n1:vc n3:s", "n1", ""},
		{"the last voter stays", "n1", "n1:c", "n1", ""},
		{"the last voter hands over", "n1 n2-", "n1:c n2:v", "n1", "!n2 -n1"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := show(Plan(servers(tc.servers), peers(tc.alive), nil, tc.holder)); got != tc.want {
				t.Errorf("servers %q, alive %q: got %q, want %q", tc.servers, tc.alive, got, tc.want)
			}
		})
	}
}

func TestPlanLeft(t *testing.T) {
	for _, tc := range []struct{ name, servers, alive, left, want string }{
		{"who left is replaced first, and then removed", "n1 n2 n3 n4-", "n1:vc n2:vc n4:v", "n3", "!n4 xn3"},
		{"a non-voter that left", "n1 n2 n3 n4-", "n1:vc n2:vc n3:vc", "n4", "xn4"},
		{"without another, an odd number stays", "n1 n2 n3", "n1:vc n2:vc", "n3", "xn3 -n2"},
		{"the last voter is not removed", "n1", "n2:vc", "n1", "+n2"},
		{"who left and was no server", "n1 n2 n3", "n1:vc n2:vc n3:vc", "n9", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := show(Plan(servers(tc.servers), peers(tc.alive), strings.Fields(tc.left), "n1")); got != tc.want {
				t.Errorf("servers %q, alive %q, left %q: got %q, want %q", tc.servers, tc.alive, tc.left, got, tc.want)
			}
		})
	}
}

// Whatever members come and go: when all are there, the plans end at the largest possible odd
// number of voters, and no absent member loses its vote on the way.
func TestPlanComesToRest(t *testing.T) {
	for seed := range uint64(2000) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		have := []Server{{"n0", true}}
		var all []Peer
		for i := range 1 + rnd.IntN(8) {
			all = append(all, Peer{Node: fmt.Sprint("n", i), WantsVoter: i == 0 || rnd.IntN(3) > 0, Candidate: rnd.IntN(2) > 0, StableFor: time.Minute})
		}
		run := func(alive []Peer) {
			for round := 0; ; round++ {
				steps := Plan(have, alive, nil, "n0")
				if len(steps) == 0 {
					return
				}
				if round > 10 {
					t.Fatalf("seed %d: no rest: %v %v %v", seed, have, alive, show(steps))
				}
				for _, s := range steps {
					i := 0
					for i < len(have) && have[i].Node != s.Node {
						i++
					}
					switch {
					case s.Do == AddNonvoter && i == len(have):
						have = append(have, Server{s.Node, false})
					case s.Do == AddVoter && i < len(have) && !have[i].Voter:
						have[i].Voter = true
					case s.Do == Demote && i < len(have) && have[i].Voter:
						if !containsPeer(alive, s.Node) {
							t.Fatalf("seed %d: %s is away and loses its vote", seed, s.Node)
						}
						have[i].Voter = false
					default:
						t.Fatalf("seed %d: %v does not fit %v", seed, s, have)
					}
				}
			}
		}
		for range 4 {
			var alive []Peer
			for _, p := range all {
				if p.Node == "n0" || rnd.IntN(3) > 0 {
					alive = append(alive, p)
				}
			}
			run(alive)
		}
		run(all)
		voters, want := 0, 0
		for _, s := range have {
			if s.Voter {
				voters++
			}
		}
		for _, p := range all {
			if p.WantsVoter && want < maxVoters {
				want++
			}
		}
		if want%2 == 0 {
			want--
		}
		if voters != want {
			t.Fatalf("seed %d: %d voters, want %d: %v of %v", seed, voters, want, have, all)
		}
	}
}

// Boards are switched off and on for seconds up to hours, and plans are interrupted. No step leaves the
// cluster with fewer voters to lose than before it, no voter loses its vote for a short absence, the number
// is even only as long as an interrupted plan needs, and a live board in reserve never waits much longer
// than ReplaceAfter for the place of one that is off.
func TestPlanReplacesTheLost(t *testing.T) {
	const tick = time.Minute
	replaced := 0
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 2))
		type board struct {
			off   bool
			since time.Duration // it is on or off since then
			until time.Duration // the next change
		}
		boards := make([]board, 3+rnd.IntN(5))
		name := func(i int) string { return fmt.Sprint("n", i) }
		small := rnd.IntN(len(boards)) // those from here on only vote
		have := []Server{{"n0", true}}
		votes := func() (all, there int) {
			for _, s := range have {
				if s.Voter {
					all++
					if !boards[s.Node[1]-'0'].off {
						there++
					}
				}
			}
			return all, there
		}
		even, waits := time.Duration(0), time.Duration(0)
		for now := time.Duration(0); now < 24*time.Hour; now += tick {
			for i := range boards {
				b := &boards[i]
				if now < b.until || now < time.Minute {
					continue
				}
				b.off, b.since = !b.off, now
				b.until = now + time.Duration(1+rnd.IntN(4))*time.Minute // a reboot
				if !b.off || rnd.IntN(3) == 0 {
					b.until = now + time.Duration(rnd.IntN(5*60))*time.Minute
				}
			}
			all, there := votes()
			if 2*there <= all {
				even, waits = 0, 0
				continue // no quorum: there is no arbiter that could plan
			}
			var members []Peer
			for i, b := range boards {
				p := Peer{Node: name(i), StableFor: now - b.since, Away: b.off}
				if !b.off {
					p.WantsVoter, p.Candidate = true, i < small
				} else if !slices.Contains(have, Server{p.Node, true}) {
					continue
				}
				members = append(members, p)
			}
			for range 3 {
				steps := Plan(have, members, nil, "n0")
				if rnd.IntN(4) == 0 && len(steps) > 0 {
					steps = steps[:rnd.IntN(len(steps))] // the arbiter changes meanwhile
				}
				for _, step := range steps {
					all, there := votes()
					i := slices.IndexFunc(have, func(s Server) bool { return s.Node == step.Node })
					b := boards[step.Node[1]-'0']
					switch step.Do {
					case AddNonvoter:
						have = append(have, Server{step.Node, false})
					case AddVoter:
						if b.off {
							t.Fatalf("seed %d, %v: %s is off and gets a vote", seed, now, step.Node)
						}
						have[i].Voter = true
					case Demote:
						if b.off && now-b.since < ReplaceAfter {
							t.Fatalf("seed %d, %v: %s loses its vote after %v", seed, now, step.Node, now-b.since)
						}
						if b.off {
							replaced++
						}
						have[i].Voter = false
					}
					if all2, there2 := votes(); there2-all2/2 < there-all/2 {
						t.Fatalf("seed %d, %v: %v leaves %d of %d voters there, it was %d of %d", seed, now, step, there2, all2, there, all)
					}
				}
			}
			all, _ = votes()
			if even += tick; all%2 == 1 {
				even = 0
			}
			spare := 0
			lost := false
			for i, b := range boards {
				votes := slices.Contains(have, Server{name(i), true})
				if !b.off && !votes && now-b.since > time.Minute {
					spare++
				}
				lost = lost || b.off && votes && now-b.since > ReplaceAfter
			}
			if waits += tick; spare == 0 || !lost {
				waits = 0
			}
			if even > ReplaceAfter+5*time.Minute || waits > 5*time.Minute {
				t.Fatalf("seed %d, %v: an even number for %v, a board waits for %v: %v of %+v", seed, now, even, waits, have, boards)
			}
		}
	}
	if replaced < 100 {
		t.Errorf("only %d voters were replaced: this proves little", replaced)
	}
}

func containsPeer(ps []Peer, node string) bool {
	for _, p := range ps {
		if p.Node == node {
			return true
		}
	}
	return false
}
