package lease

import (
	"testing"
	"time"
)

// The machines of these tests. A clone is a spare board with a copy of a host's SD card.
const (
	masterMachine  = 1
	standbyMachine = 2
	cloneMachine   = 9
)

// firstTerm returns the state in which n1 serves.
func firstTerm() Fact {
	return Fact{Term: 1, Holder: "n1", Machine: masterMachine, Voters: 3, ServedTerm: 1, InSync: []string{"n1", "n2"}}
}

// arbiterOf returns an arbiter that has led since 1 s, and has acknowledged renewal 1 of the holder.
func arbiterOf(f Fact) *Arbiter {
	a := NewArbiter("n3", Timings{6 * time.Second}, Policy{MaxLag: 10 * time.Second, MaxFailovers: Unlimited})
	a.Step(time.Second, f)
	a.Step(time.Second, Led{})
	a.Step(time.Second, Renewal{ID: 1, From: f.Holder, Machine: f.Machine, Term: f.Term, Serving: true})
	a.Step(time.Second, Confirmed{ID: 1, OK: true, Cleared: f.claim()})
	return a
}

// release has the holder give its term back at 2 s.
func release(a *Arbiter, to string, proven bool) {
	f := a.fact
	a.Step(2*time.Second, ReleaseAsked{From: f.Holder, Machine: f.Machine, Term: f.Term, Receipt: 1, To: to, Proven: proven})
	f.Released = true
	a.Step(2*time.Second, f)
}

func readyReport(node string, machine uint64) Reported {
	return Reported{CandidateReport{Node: node, Machine: machine, Ready: true, Revision: 100}}
}

// TestOnlyTheMachineThatServedHasAllWrites: any board of the holder's name may follow a release, but only one
// follows without loss.
func TestOnlyTheMachineThatServedHasAllWrites(t *testing.T) {
	for _, c := range []struct {
		what                     string
		served, holds, reporting uint64
		lossless                 bool
	}{
		{"the master", masterMachine, masterMachine, masterMachine, true},
		{"the master, with voters that record no tenure", 0, masterMachine, masterMachine, true},
		{"a master that was named without a machine", 0, 0, masterMachine, true},
		{"a clone", masterMachine, masterMachine, cloneMachine, false},
		{"a clone that got the term and released it before it served", masterMachine, cloneMachine, cloneMachine, false},
	} {
		f := firstTerm()
		f.Machine = c.holds
		f.Tenure.Machine = c.served
		a := arbiterOf(f)
		release(a, "", false)
		a.Step(20*time.Second, readyReport("n1", c.reporting))
		if j := a.Judge(20 * time.Second); !j.Due || j.Lossless != c.lossless {
			t.Errorf("%s: due: %v, lossless: %v, want true and %v", c.what, j.Due, j.Lossless, c.lossless)
		}
	}
}

func TestCloneOfTheSuccessorHasNoProof(t *testing.T) {
	for machine, lossless := range map[uint64]bool{standbyMachine: true, cloneMachine: false} {
		a := arbiterOf(firstTerm())
		a.Step(time.Second, Reported{CandidateReport{Node: "n2", Machine: standbyMachine}})
		release(a, "n2", true)
		a.Step(6*time.Second, readyReport("n2", machine))
		if j := a.Judge(6 * time.Second); !j.Due || j.Lossless != lossless {
			t.Errorf("machine %d: due: %v, lossless: %v, want true and %v", machine, j.Due, j.Lossless, lossless)
		}
	}
}

func TestTermIsReservedForTheMachineOfTheHolder(t *testing.T) {
	a := arbiterOf(firstTerm())
	release(a, "n1", false)
	a.Step(3*time.Second, readyReport("n1", cloneMachine))
	if j := a.Judge(3 * time.Second); j.Due {
		t.Error("a clone gets the term that is reserved for the holder")
	}
	a.Step(4*time.Second, Reported{CandidateReport{Node: "n1", Machine: cloneMachine, Reason: ReasonDiskFailed}})
	a.Step(4*time.Second, readyReport("n2", standbyMachine))
	if j := a.Judge(4 * time.Second); j.Due {
		t.Error("the failed disk of a clone ends the reservation")
	}
	a.Step(5*time.Second, readyReport("n1", masterMachine))
	if j := a.Judge(5 * time.Second); !j.Due || j.To != "n1" {
		t.Errorf("the holder does not get the term: %+v", j)
	}
}

func TestCloneDoesNotHideAConfirmer(t *testing.T) {
	f := firstTerm()
	f.Confirmers = Confirmers{ID: 1, Members: []Confirmer{{"n2", 7}}}
	a := arbiterOf(f)
	confirmer := readyReport("n2", standbyMachine)
	confirmer.Run = 7
	a.Step(6*time.Second, confirmer)
	a.Step(7*time.Second, readyReport("n2", cloneMachine))
	actions := a.Step(8*time.Second, Tick{})
	if len(actions) != 1 {
		t.Fatalf("want one proposal, got %+v", actions)
	}
	if p := actions[0].(Propose); p.Machine != standbyMachine {
		t.Errorf("machine %d gets the term, although the confirmer is ready: %q", p.Machine, p.Notes)
	}
}

// TestAckTellsOfConfirmers: a master that has booted with an older state must not answer past the set that the voters have.
func TestAckTellsOfConfirmers(t *testing.T) {
	committed := firstTerm()
	committed.Confirmers = Confirmers{ID: 1, Members: []Confirmer{{"n2", 7}}}
	a := arbiterOf(committed)
	a.Step(2*time.Second, Renewal{ID: 2, From: "n1", Machine: masterMachine, Term: 1})
	ack := a.Step(2*time.Second, Confirmed{ID: 2, OK: true})[0].(Ack)

	h := NewHolder("n1", a.timings, Lease{}, false)
	h.Step(time.Second, firstTerm())
	h.Step(2*time.Second, Acked{Term: 1, SentAt: time.Second, Listed: ack.Listed})
	g := NewGate(false, 0)
	g.Step(2*time.Second, h.Duty())
	if h.Phase() != Promoting || g.IsOpen() {
		t.Errorf("the host is %v, and its gate is open: %v", h.Phase(), g.IsOpen())
	}
}

// TestIngressIsOnlyAPreference: it decides among standbys that have the same acknowledged writes, and never otherwise.
func TestIngressIsOnlyAPreference(t *testing.T) {
	both := []Confirmer{{Node: "n2"}, {Node: "n3"}}
	for _, c := range []struct {
		what       string
		confirming []Confirmer
		change     func(n3 *CandidateReport)
		want       string
	}{
		{"the same revision", nil, func(*CandidateReport) {}, "n3"},
		{"it is behind", nil, func(r *CandidateReport) { r.Revision-- }, "n2"},
		{"it is behind by what nobody was promised", both, func(r *CandidateReport) { r.Revision-- }, "n3"},
		{"only the other confirms", both[:1], func(*CandidateReport) {}, "n2"},
		{"it is not ready", both, func(r *CandidateReport) { r.Ready = false }, "n2"},
		{"its disk is busy", both, func(r *CandidateReport) { r.DiskBusy = true }, "n2"},
		{"its rehearsal has failed", both, func(r *CandidateReport) { r.Doubt = true }, "n2"},
	} {
		f := firstTerm()
		f.InSync = append(f.InSync, "n3")
		f.Confirmers.Members = c.confirming
		a := arbiterOf(f)
		n2, n3 := readyReport("n2", standbyMachine), readyReport("n3", 3)
		n2.Priority = 1
		n3.Ingress = true
		c.change(&n3.CandidateReport)
		a.Step(2*time.Second, n2)
		a.Step(2*time.Second, n3)
		if j := a.Judge(2 * time.Second); j.To != c.want {
			t.Errorf("%s: %q would follow, want %s: %q", c.what, j.To, c.want, j.Notes)
		}
	}
}
