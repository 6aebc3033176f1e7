package health

import "time"

// conditionKind describes a type of condition.
type conditionKind struct {
	typ  Type
	code string // two letters in a digest, which must never change
	// Once the condition has lasted for standbyAfter, a standby is no longer ready. After masterAfter a master
	// should hand over while it still can, if a standby is ready. Negative = never.
	standbyAfter, masterAfter time.Duration
}

const never time.Duration = -1

// conditionKinds lists all conditions, the most serious first.
//
// A condition has an effect on the lease if the host is about to lose the ability to keep its
// promise: to store what the API acknowledged, or to prove its identity. A condition that only
// makes the host slow or hard to reach has none: the lease itself notices that, and a change of
// the master costs seconds.
//
// A master waits longer than a standby. Otherwise, if a card went bad on all hosts on the same
// day, the lease would go round in circles. Nothing here ever stops a control plane without a
// ready standby.
var conditionKinds = [...]conditionKind{
	{ReadOnlyRoot, "ro", 0, 10 * time.Second}, // nothing is durable any more
	{FilesystemErrorsGrowing, "fg", 0, time.Minute},
	{DiskErrors, "de", 0, 5 * time.Minute},
	{DiskFull, "df", 0, 5 * time.Minute}, // 5 % are left at first: time to clean up
	{InodesFull, "if", 0, 5 * time.Minute},
	{DiskSlow, "ds", time.Minute, 5 * time.Minute}, // an upgrade of the system passes
	{ClockImplausible, "ci", 0, 5 * time.Minute},   // no certificate is valid in 1970
	{FilesystemErrors, "fe", never, never},         // old: for a person
	{CardWornOut, "cw", never, never},              // weeks of warning
	{DiskHot, "dh", never, never},                  // DiskSlow and DiskErrors notice the effects
	{UnderVoltage, "uv", never, never},             // it comes and goes with the load, which moves with the master
	{Throttled, "th", never, never},                // slow is not broken
	{Hot, "ht", never, never},
	{FanStopped, "fs", never, never},
	{MemoryPressure, "mp", never, never},       // systemd and the probe of the API notice the effects
	{ClockNotSynchronized, "cs", never, never}, // normal in a LAN without internet
	{ClockJumped, "cj", never, never},          // no decision depends on the wall clock
	{LinkFlapping, "lf", never, never},         // the renewals of the lease test the link
	{LinkErrors, "le", never, never},
	{WeakSignal, "ws", never, never},
	{UnitFailed, "uf", never, never}, // the units of the control plane are watched elsewhere
}

// kindOf returns the entry of conditionKinds for a type, and whether there is one.
func kindOf(t Type) (conditionKind, bool) {
	for _, k := range conditionKinds {
		if k.typ == t {
			return k, true
		}
	}
	return conditionKind{}, false
}

// Weight is the effect of a condition on the lease.
type Weight struct {
	// StandbyAfter limits how long the condition may last until a standby is no longer ready;
	// negative = for ever.
	StandbyAfter time.Duration
	// MasterAfter limits how long it may last until a master should give the lease to a ready
	// standby; negative = for ever.
	MasterAfter time.Duration
}

// WeightOf returns the weight of a type. An unknown type has none.
func WeightOf(t Type) Weight {
	k, ok := kindOf(t)
	if !ok {
		return Weight{never, never}
	}
	return Weight{k.standbyAfter, k.masterAfter}
}

// Verdict is the effect of all conditions of a host on the lease.
type Verdict struct {
	// NotReady lists the conditions for which a standby is not ready, and Leave those for which
	// a master should hand over; the most serious first.
	NotReady, Leave []Condition
}

// Weigh judges conditions by how long they have lasted.
func Weigh(conditions []Condition) Verdict {
	var verdict Verdict
	for _, kind := range conditionKinds {
		for _, condition := range conditions {
			if condition.Type != kind.typ || condition.Status != Yes {
				continue
			}
			lasted := time.Duration(condition.For * float64(time.Second))
			if kind.standbyAfter >= 0 && lasted >= kind.standbyAfter {
				verdict.NotReady = append(verdict.NotReady, condition)
			}
			if kind.masterAfter >= 0 && lasted >= kind.masterAfter {
				verdict.Leave = append(verdict.Leave, condition)
			}
		}
	}
	return verdict
}
