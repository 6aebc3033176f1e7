package cli

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease/leasefile"
)

func TestLeaseHeldRefusesBarredUnits(t *testing.T) {
	file := filepath.Join(t.TempDir(), "lease")
	held := leasefile.Lease{Node: "n1", Term: 2, Deadline: time.Minute, TTL: 6 * time.Second, Units: []string{"k3s.service"}, Start: true}
	if err := errors.Join(leasefile.Write(file, held), leasefile.BarUnits(file, true)); err != nil {
		t.Fatal(err)
	}
	if err := checkLeaseHeld(file, time.Second); !errors.Is(err, errBarred) {
		t.Errorf("while barred: %v", err)
	}
	if err := errors.Join(leasefile.BarUnits(file, false), checkLeaseHeld(file, time.Second)); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}
