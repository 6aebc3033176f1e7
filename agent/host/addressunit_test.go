package host

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

type orders []string

func (o *orders) Stop(_ context.Context, unit string) error {
	*o = append(*o, "stop "+unit)
	return nil
}
func (o *orders) Reload(context.Context) error { *o = append(*o, "reload"); return nil }

// TestTakeAddressBack checks that the unit goes when its address moves with the master again, and only then.
func TestTakeAddressBack(t *testing.T) {
	dir, ip := t.TempDir(), netip.MustParseAddr("192.0.2.100")
	link := filepath.Join(dir, "multi-user.target.wants", AddressUnit)
	for _, err := range []error{WriteAddressUnit(dir, ip, "eth0", false), os.Mkdir(filepath.Dir(link), 0o755), os.Symlink("../"+AddressUnit, link)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	var did orders
	for _, other := range []netip.Addr{{}, ip.Next()} {
		if err := TakeAddressBack(t.Context(), &did, dir, other); err != nil || did != nil || KeptAddress(dir) != ip {
			t.Errorf("with the virtual IP %v: %v, did %v, kept %v", other, err, did, KeptAddress(dir))
		}
	}
	for range 2 { // the agent does it at each start
		if err := TakeAddressBack(t.Context(), &did, dir, ip); err != nil || !slices.Equal(did, orders{"stop " + AddressUnit, "reload"}) {
			t.Errorf("%v, did %v", err, did)
		}
	}
	if _, err := os.Lstat(link); err == nil || KeptAddress(dir).IsValid() {
		t.Error("the unit is still there")
	}
}
