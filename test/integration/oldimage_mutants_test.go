//go:build mutants

package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/failover/losses"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestOldImageNegativeControls: without each protection, a master serves older data than a standby has.
func TestOldImageNegativeControls(t *testing.T) {
	for _, c := range rewinds {
		if c.protection == "" {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			readiness.SwitchOff(c.protection)
			defer readiness.SwitchOff("")
			testcluster.RunSerial(t, c.hosts, func(t *testing.T, w *testcluster.World) {
				w.StartReplicating()
				if w.NextServes(c.play(w)) {
					t.Error("nothing is lost")
				}
			})
		})
	}
}

// TestFencedMasterNegativeControl: without the comparison, the fenced master serves what was on its disk.
func TestFencedMasterNegativeControl(t *testing.T) {
	readiness.SwitchOff("comparison")
	defer readiness.SwitchOff("")
	fenceAfterOneWayLink(t, testcluster.RunSerial, func(lost []uint64) {
		if len(lost) == 0 {
			t.Error("nothing is lost")
		}
	})
}

// TestSilentLossNegativeControls: without each protection, a loss is silent or its data may be pruned.
func TestSilentLossNegativeControls(t *testing.T) {
	for _, off := range []string{"report", "pin"} {
		t.Run(off, func(t *testing.T) {
			losses.SwitchOff(off)
			defer losses.SwitchOff("")
			testcluster.RunSerial(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
				w.StartReplicating()
				if reported, pinned := loseToAbsentStandby(w); pinned || reported != (off == "pin") {
					t.Errorf("reported: %v, pinned: %v", reported, pinned)
				}
			})
		})
	}
}

// TestWaitingNegativeControls: without L6 an old image serves, and without L7 the API stays down for a Lease.
func TestWaitingNegativeControls(t *testing.T) {
	defer lease.SwitchOff("")
	lease.SwitchOff("acknowledged")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		bootOldImageAlone(w)
		w.Until(2*time.Minute, "n1 serves its image", func() bool { return w.Master() == "n1" })
	})
	lease.SwitchOff("lasting only")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		needlessWaits["it is unfit"](w, (*testcluster.Host).RenewLease)
		staysWithoutMaster(w)
	})
}
