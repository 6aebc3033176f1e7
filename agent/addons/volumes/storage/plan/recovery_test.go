package plan

import (
	"errors"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestDecideRecovery(t *testing.T) {
	lacks := func(s *Situation) { s.Obstacle = Obstacle{Why: "no device", Override: api.RemedyRestore} }
	pinned := func(s *Situation) { s.Obstacle.Why = "pinned" }
	partial := func(s *Situation) { s.Obstacle = Obstacle{Why: "a hostPath", Override: api.RemedyRestorePartly} }
	uncopied := func(s *Situation) { s.Copy = NoCopy }
	plain := func(*Situation) {}
	leaseHeld := func(s *Situation) {
		held := Decision{Reason: ReasonLeaseHeld, Err: errors.New("its lease is held")}
		s.Failover = &FailoverState{Forecast: held, Last: held, Overdue: true}
	}
	unchecked := func(s *Situation) { s.Failover = &FailoverState{Possible: true, Unchecked: true} }
	declared := func(s *Situation) {
		pinned(s)
		s.Recovering = true
		s.Declared = true
	}
	unsuitable := func(s *Situation) {
		*s = Situation{Name: s.Name, Fault: s.Fault, Copy: s.Copy, Recovering: true, Declared: true}
		s.Failover = &FailoverState{Unsuitable: true, Lacks: "a device"}
	}
	removed := func(s *Situation) {
		lacks(s)
		s.Membership = Removed
	}
	unrecorded := func(s *Situation) {
		*s = Situation{Fault: s.Fault, Membership: Removed, Replacement: api.Forecast{Outcome: api.OutcomeStaysDown}}
	}
	for i, c := range []struct {
		fault    Fault
		change   func(*Situation)
		outcome  api.Outcome
		remedies api.Remedies
		tied     bool
	}{
		{NoFault, plain, api.OutcomeWaits, "", false},
		{FaultSilent, plain, api.OutcomeWaits, "switch-on declare-lost", false},
		{FaultSilent, lacks, api.OutcomeStaysDown, "switch-on", true},
		{FaultSilent, partial, api.OutcomeStaysDown, "switch-on abandon-uncopied", true},
		{FaultSilent, leaseHeld, api.OutcomeMoves, "", false},
		{FaultSilent, unchecked, api.OutcomeStaysDown, "", false},
		{FaultSilent, removed, api.OutcomeStaysDown, "rejoin equip-and-lost", true},
		{FaultOff, removed, api.OutcomeStaysDown, "equip-and-restore", false},
		{FaultOff, unrecorded, api.OutcomeStaysDown, "untie", false},
		{FaultAgent, leaseHeld, api.OutcomeWaits, "start-agent", false},
		{FaultOff, plain, api.OutcomeWaits, "switch-on restore", false},
		{FaultOff, lacks, api.OutcomeStaysDown, "switch-on equip-and-restore", false},
		{FaultOff, pinned, api.OutcomeStaysDown, "switch-on", false},
		{FaultOff, declared, api.OutcomeStaysDown, "", false},
		{FaultOff, unsuitable, api.OutcomeStaysDown, "", false},
		{FaultOff, partial, api.OutcomeStaysDown, "switch-on restore-partly", false},
		{FaultOff, uncopied, api.OutcomeDataLost, "switch-on restore-older", false},
		{FaultDisk, pinned, api.OutcomeStaysDown, "repair-disk", true},
		{FaultDisk, uncopied, api.OutcomeDataLost, "salvage-and-backup", false},
		{FaultDataDisk, plain, api.OutcomeWaits, "repair-data-disk leave-disk", false},
	} {
		s := Situation{Name: "ns.a", Fault: c.fault, Copy: CopyUsable}
		c.change(&s)
		r := DecideRecovery(s)
		if p := s.Problem(r); r.Outcome != c.outcome || p.Remedies != c.remedies || (p.Case == api.CaseTied) != c.tied {
			t.Errorf("case %d: %+v, %+v", i, r, p)
		}
	}
}
