package lease

import (
	"testing"
	"time"
)

// TestUnclearedHolderIsNotSilent: a voter that has just started cannot clear a new holder for one lease. As the arbiter
// it must not count the renewals that it refuses meanwhile as missing.
func TestUnclearedHolderIsNotSilent(t *testing.T) {
	const start = time.Minute
	tm := Timings{3 * time.Second}
	a := NewArbiter("n1", tm, Policy{})
	a.Step(start, Fact{Term: 2, Holder: "n2", Machine: 2, TTL: tm.TTL, ServedTerm: 1, Voters: 3, Electorate: "n1 n2 n3",
		Tenure: Tenure{Level, 1, tm.TTL, false}})
	a.Step(start, Led{})

	asked := start + tm.TTL
	answer := a.Step(asked, Renewal{ID: 1, From: "n2", Term: 2, Machine: 2, TTL: tm.TTL})
	if _, refused := answer[0].(Refuse); !refused {
		t.Fatalf("the answer before the holder is cleared: %v", answer)
	}
	if j := a.Judge(asked + tm.RenewInterval()); j.Over {
		t.Errorf("the term ends before the next renewal: %s", j.Reason)
	}
	if !a.Judge(asked + tm.ExpiryWait()).Over {
		t.Error("the term does not end although the holder has stopped asking")
	}
}

func TestNoPledgeWhileTheFenceIsAtWork(t *testing.T) {
	const start = time.Minute
	tm := Timings{6 * time.Second}
	a := NewArbiter("n3", tm, Policy{Fence: true, MaxFailovers: Unlimited})
	a.Step(start, Fact{Term: 1, Holder: "n1", Machine: 1, TTL: tm.TTL, ServedTerm: 1, InSync: []string{"n1", "n2"}, Voters: 3,
		Tenure: Tenure{Level, 1, tm.TTL, false}})
	a.Step(start, Led{})

	now := start + tm.TTL - tm.StopBefore()
	order := a.Step(now, Reported{CandidateReport{Node: "n2", Ready: true}})[0].(Fence)
	if a.Pledge(now, "n1", Claim{1, 1}, tm.TTL) == nil {
		t.Error("the arbiter extends the lease of the host that it has switched off")
	}
	a.Step(now, FenceFailed{ID: order.ID})
	if err := a.Pledge(now, "n1", Claim{1, 1}, tm.TTL); err != nil {
		t.Errorf("after the device has failed: %v", err)
	}
}
