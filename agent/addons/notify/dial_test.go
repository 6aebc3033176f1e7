package notify

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
)

func TestDialWithoutResolver(t *testing.T) {
	var lookupErr error
	var dialled []string
	lookups := 0
	d := newDialer()
	d.resolve = func(context.Context, string, string) ([]netip.Addr, error) {
		lookups++
		return []netip.Addr{netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("::ffff:192.0.2.1")}, lookupErr
	}
	d.connect = func(_ context.Context, _, addr string) (net.Conn, error) {
		dialled = append(dialled, addr)
		return nil, errors.New("refused")
	}
	check := func(when string, err error, want ...string) {
		t.Helper()
		lookupErr = err
		dialled = nil
		if _, err := d.dial(t.Context(), "tcp", "ntfy.example:443"); err == nil || !slices.Equal(dialled, want) {
			t.Errorf("%s: dialled %q (%v), want %q", when, dialled, err, want)
		}
	}
	check("without a fence", nil, "ntfy.example:443")
	for range 2 {
		d.cacheAddresses([]string{"ntfy.example"})
		d.refresh(t.Context())
	}
	if lookups != 1 {
		t.Errorf("%d lookups, want one", lookups)
	}
	check("the resolver answers", nil, "ntfy.example:443")
	check("the name is gone", &net.DNSError{IsNotFound: true}, "ntfy.example:443")
	check("the resolver is cut off", &net.DNSError{IsTimeout: true}, "[2001:db8::1]:443", "192.0.2.1:443")
	d.cacheAddresses(nil)
	check("the target was removed", &net.DNSError{IsTimeout: true}, "ntfy.example:443")
}
