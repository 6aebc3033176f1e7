package agent

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
)

// kernelAddress is the virtual IP in a host's kernel. The tests of package vip hold the real one to the same.
type kernelAddress struct {
	until         lease.Time // when the kernel removes it; lease.Forever = never
	taken         bool
	spared        bool // by the kernel fence
	announcements int
	hearsARP      bool // it is cut off by a firewall, and not by its cable
}

func (k *kernelAddress) removePermanent() {
	if k.until == lease.Forever {
		k.until = 0
	}
}

// answersAtAddress reports whether a client would reach a service of this host at the virtual IP.
func (h *testHost) answersAtAddress() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.w.now()
	return !h.off && now < h.address.until && (h.fenceAt == 0 || now < h.fenceAt || h.address.spared)
}

// testAddress is the virtual IP. A host that claims it tells all within reach, and they keep the last that
// they heard.
type testAddress testHost

func (d *testAddress) Claim(ctx context.Context, _ uint64) error {
	(*testHost)(d).set(func() {
		if !d.off {
			d.address.until = lease.Forever
			d.address.taken = true
		}
	})
	return d.Announce(ctx)
}

func (d *testAddress) Release(context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.address.taken = false
	d.address.removePermanent()
	return nil
}

func (d *testAddress) Defend(context.Context) (net.HardwareAddr, error) {
	return nil, nil
}

func (d *testAddress) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (d *testAddress) SocketError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mute
}

func (d *testAddress) Troubles() []vip.Trouble {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unreached == "" {
		return nil
	}
	return []vip.Trouble{{What: d.unreached, Cut: true}}
}

func (d *testAddress) Announce(context.Context) error {
	(*testHost)(d).set(func() { d.address.announcements++ })
	for _, o := range d.w.hosts {
		if o.ip != d.ip && d.w.net.IsCut(d.ip, o.ip) {
			continue
		}
		o.set(func() { o.neighbour = d.name })
	}
	return nil
}

func (d *testAddress) Hardware() (net.HardwareAddr, error) {
	return append(net.HardwareAddr{2, 0}, netip.MustParseAddr(d.ip).AsSlice()...), nil
}

func (d *testAddress) Cards() []string { return nil }

// Owner returns the host within reach that answers for the address.
func (d *testAddress) Owner(context.Context) (net.HardwareAddr, error) {
	hearsAll := (*testHost)(d).kernelAddress().hearsARP
	for _, o := range d.w.hosts {
		if o.ip != d.ip && (hearsAll || !d.w.net.IsCut(d.ip, o.ip)) && o.answersAtAddress() {
			return (*testAddress)(o).Hardware()
		}
	}
	return nil, nil
}

func (d *testAddress) State() (vip.State, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.w.now() < d.address.until {
		return vip.State{Held: true, Retained: d.address.until != lease.Forever}, nil
	}
	return vip.State{}, errors.ErrUnsupported
}

func (d *testAddress) Retain(lifetime time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mute == nil && !d.off {
		d.address.until = d.w.now() + lifetime
	}
	return d.mute
}

func (d *testAddress) Listen(ctx context.Context, limit time.Duration) (net.HardwareAddr, error) {
	if owner, err := d.Owner(ctx); owner != nil {
		return owner, err
	}
	return nil, spend(ctx, limit)
}

func (d *testAddress) Yield(context.Context, net.HardwareAddr) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.address.until != lease.Forever {
		d.address.until = 0
	}
	return nil
}

func (d *testAddress) Reinstate(context.Context) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.address.taken || d.w.now() >= d.note.Deadline {
		return false
	}
	d.address.until = lease.Forever
	return true
}
