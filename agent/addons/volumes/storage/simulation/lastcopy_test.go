package simulation

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// keepWriting lets the service write twice a minute.
func (o *operator) keepWriting(length time.Duration) {
	for range length / (30 * time.Second) {
		o.write()
		o.pass(30 * time.Second)
	}
}

// copyAge returns the age of the copy as `status` has it.
func (o *operator) copyAge() time.Duration {
	all, _ := o.states()
	return time.Since(all[0].Copied)
}

func TestRoutineCopiesCostNoLastingWrite(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.protectWithFailover()
		o.keepWriting(2 * time.Minute)
		lasting, saved, copies := o.writes-o.leaseWrites, o.steps[steps.Store], o.steps[steps.Keep]
		o.keepWriting(time.Hour)
		lasting, saved, copies = o.writes-o.leaseWrites-lasting, o.steps[steps.Store]-saved, o.steps[steps.Keep]-copies
		if lasting != 0 || saved != 0 || copies < 59 {
			o.violate("%d copies have taken %d lasting writes to the API, and %d records on hosts", copies, lasting, saved)
		}
		if age := o.copyAge(); age > time.Minute {
			o.violate("the copy is said to be %v old", age)
		}
	})
}

func TestNewMasterKnowsTheAgeOfTheCopy(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.keepWriting(15 * time.Minute)
		want := o.copyAge()
		o.endTerm()
		o.set(o.machine("n3"), cutOff) // It can neither tell the age, nor take a new copy.
		o.beginTerm(o.machine("n1"))
		if age := o.copyAge(); age != want || age > time.Minute {
			o.violate("the copy is said to be %v old, and not %v", age, want)
		}
	})
}

// A blackout may lose the last writes to a Lease.
func TestFailoverNeedsNoNoteOfTheLastCopy(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.keepWriting(15 * time.Minute) // longer than --max-loss
		o.pass(time.Minute)
		o.copied = o.written
		o.endTerm()
		for path := range o.leases() {
			delete(o.Objects, path)
		}
		o.set(o.machine("n2"), poweredOff)
		o.beginTerm(o.machine("n1"))
		o.pass(2 * time.Minute)
		if back := o.record().LastRecovery; back == nil || back.Lost.Sub(back.Copied) > 2*time.Minute {
			o.violate("it came back with %+v", back)
		}
		if !slices.ContainsFunc(o.containers, func(c *container) bool { return c.Node == "n3" }) {
			o.violate("it does not run on n3: %+v", o.service.Problems())
		}
	})
}

// A master that cannot write the Lease writes the record, and leaves the Lease as it is.
func TestNewerRecordVoidsTheNoteOfTheLastCopy(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.keepWriting(2 * time.Minute)
		o.refusesLeases = true
		o.keepWriting(5 * time.Minute)
		o.endTerm()
		o.set(o.machine("n3"), cutOff)
		o.beginTerm(o.machine("n1"))
		if age := o.copyAge(); age > time.Minute || len(o.leases()) != 1 {
			o.violate("the copy is said to be %v old, beside %d Leases", age, len(o.leases()))
		}
	})
}

func TestGrownDataIsNotedInTheRecord(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.protectWithFailover()
		o.fill(claimName, o.record().Primary.Host, 2)
		o.pass(2 * time.Minute)
		if size := o.record().Copy.Size; size < 2<<20 {
			o.violate("by the record its copy has %d bytes", size)
		}
	})
}

// The owner decides by that age whether to wait for the host, and only the last master has compared idle data.
func TestNewMasterAsksForTheAgeOfAnIdleCopy(t *testing.T) {
	scenario(t, func(o *operator) {
		o.must("app copy notes --every 1m")
		o.pass(time.Hour)
		o.endTerm()
		o.set(o.machine("n2"), poweredOff)
		o.beginTerm(o.machine("n1"))
		o.pass(time.Minute)
		if age := o.copyAge(); age < time.Minute || age > 3*time.Minute {
			o.violate("the copy is said to be %v old", age)
		}
	})
}
