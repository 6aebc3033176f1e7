package testcluster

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
	Until         lease.Time // when the kernel removes it; lease.Forever = never
	taken         bool
	Spared        bool // by the kernel fence
	Announcements int
	HearsARP      bool // it is cut off by a firewall, and not by its cable
}

func (k *kernelAddress) removePermanent() {
	if k.Until == lease.Forever {
		k.Until = 0
	}
}

// AnswersAtAddress reports whether a client would reach a service of this host at the virtual IP.
func (h *Host) AnswersAtAddress() bool {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	now := h.World.Now()
	return !h.off && now < h.Address.Until && (h.FenceAt == 0 || now < h.FenceAt || h.Address.Spared)
}

// testAddress is the virtual IP. A host that claims it tells all within reach, and they keep the last that
// they heard.
type testAddress Host

func (d *testAddress) Claim(ctx context.Context, _ uint64) error {
	(*Host)(d).Set(func() {
		if !d.off {
			d.Address.Until = lease.Forever
			d.Address.taken = true
		}
	})
	return d.Announce(ctx)
}

func (d *testAddress) Release(context.Context) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	d.Address.taken = false
	d.Address.removePermanent()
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
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return d.Mute
}

func (d *testAddress) Troubles() []vip.Trouble {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Unreached == "" {
		return nil
	}
	return []vip.Trouble{{What: d.Unreached, Cut: true}}
}

func (d *testAddress) Announce(context.Context) error {
	(*Host)(d).Set(func() { d.Address.Announcements++ })
	for _, o := range d.World.Hosts {
		if o.IP != d.IP && d.World.Net.IsCut(d.IP, o.IP) {
			continue
		}
		o.Set(func() { o.Neighbour = d.Name })
	}
	return nil
}

func (d *testAddress) Hardware() (net.HardwareAddr, error) {
	return append(net.HardwareAddr{2, 0}, netip.MustParseAddr(d.IP).AsSlice()...), nil
}

func (d *testAddress) Cards() []string { return nil }

// Owner returns the host within reach that answers for the address.
func (d *testAddress) Owner(context.Context) (net.HardwareAddr, error) {
	hearsAll := (*Host)(d).KernelAddress().HearsARP
	for _, o := range d.World.Hosts {
		if o.IP != d.IP && (hearsAll || !d.World.Net.IsCut(d.IP, o.IP)) && o.AnswersAtAddress() {
			return (*testAddress)(o).Hardware()
		}
	}
	return nil, nil
}

func (d *testAddress) State() (vip.State, error) {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.World.Now() < d.Address.Until {
		return vip.State{Held: true, Retained: d.Address.Until != lease.Forever}, nil
	}
	return vip.State{}, errors.ErrUnsupported
}

func (d *testAddress) Retain(lifetime time.Duration) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Mute == nil && !d.off {
		d.Address.Until = d.World.Now() + lifetime
	}
	return d.Mute
}

func (d *testAddress) Listen(ctx context.Context, limit time.Duration) (net.HardwareAddr, error) {
	if owner, err := d.Owner(ctx); owner != nil {
		return owner, err
	}
	return nil, Spend(ctx, limit)
}

func (d *testAddress) Yield(context.Context, net.HardwareAddr) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Address.Until != lease.Forever {
		d.Address.Until = 0
	}
	return nil
}

func (d *testAddress) Reinstate(context.Context) bool {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if !d.Address.taken || d.World.Now() >= d.note.Deadline {
		return false
	}
	d.Address.Until = lease.Forever
	return true
}

func (h *Host) KernelAddress() (a kernelAddress) {
	h.Set(func() { a = h.Address })
	return a
}
