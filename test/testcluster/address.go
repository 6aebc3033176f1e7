package testcluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"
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
	Corrections   int  // of the neighbours that ignore announcements
	HearsARP      bool // it is cut off by a firewall, and not by its cable
	Probes        int
	GuardedUntil  lease.Time // see [gate.AddressGuard]
	HoldsUntil    lease.Time // resets
	borrowed      bool       // its last probe said that it has borrowed the address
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
type testAddress struct{ *Host }

// virtualIP is that of every world.
var virtualIP = netip.MustParseAddr("10.0.0.100")

func (testAddress) IP() netip.Addr { return virtualIP }

func (d testAddress) Claim(ctx context.Context, _ uint64) error {
	d.Set(func() {
		if !d.off {
			d.Address.Until = lease.Forever
			d.Address.taken = true
		}
	})
	return d.Announce(ctx)
}

func (d testAddress) Release(context.Context) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	d.Address.taken = false
	d.Address.removePermanent()
	return nil
}

func (d testAddress) Defend(context.Context) (net.HardwareAddr, error) {
	return nil, nil
}

func (d testAddress) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (d testAddress) SocketError() error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return d.Mute
}

func (d testAddress) Troubles() []vip.Trouble {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Unreached == "" {
		return nil
	}
	return []vip.Trouble{{What: d.Unreached, Unreachable: true}}
}

func (d testAddress) Announce(context.Context) error {
	d.Set(func() { d.Address.Announcements++ })
	d.tellNeighbours(d.Name)
	return nil
}

func (d testAddress) CorrectNeighbours() {
	if d.AnswersAtAddress() {
		d.Set(func() { d.Address.Corrections++ })
	}
}

func (d testAddress) tellNeighbours(owner string) {
	for _, o := range d.World.Hosts {
		if o.IP != d.Host.IP && d.World.Net.IsCut(d.Host.IP, o.IP) {
			continue
		}
		o.Set(func() { o.Neighbour = owner })
	}
}

func (d testAddress) HardwareAddr() (net.HardwareAddr, error) {
	return append(net.HardwareAddr{2, 0}, netip.MustParseAddr(d.Host.IP).AsSlice()...), nil
}

func (d testAddress) AllHardwareAddrs() []string { return nil }

// Owner returns the host within reach that answers a probe for the address.
func (d testAddress) Owner(context.Context) (net.HardwareAddr, error) { return d.hear().Owner, nil }

// hear returns the other hosts within reach that have the address.
func (d testAddress) hear() (heard vip.Heard) {
	hearsAll := d.KernelAddress().HearsARP
	for _, o := range d.World.Hosts {
		if o.IP == d.Host.IP || !hearsAll && d.World.Net.IsCut(d.Host.IP, o.IP) || !o.AnswersAtAddress() {
			continue
		}
		hardware, _ := testAddress{o}.HardwareAddr()
		switch its := o.KernelAddress(); {
		case d.World.Now() >= its.GuardedUntil:
			heard.Owner = hardware
		case its.borrowed:
			heard.Borrower = hardware
		}
	}
	return heard
}

// dialVirtualIP returns how a connection from h to a closed port at the virtual IP fails.
func (h *Host) dialVirtualIP(ctx context.Context) error {
	for _, o := range h.World.Hosts {
		if !h.World.Net.IsCut(h.IP, o.IP) && !h.World.Net.IsCut(o.IP, h.IP) && o.AnswersAtAddress() {
			return syscall.ECONNREFUSED
		}
	}
	<-ctx.Done()
	return ctx.Err()
}

// HearsRouter is false for a host that is cut off from all others.
func (d testAddress) HearsRouter(context.Context) bool {
	return slices.ContainsFunc(d.World.Hosts, func(o *Host) bool { return o.IP != d.Host.IP && !d.World.Net.IsCut(o.IP, d.Host.IP) })
}

func (d testAddress) AnnounceBorrowed(ctx context.Context) error { return d.Announce(ctx) }

func (d testAddress) State() (vip.State, error) {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.World.Now() < d.Address.Until {
		return vip.State{Held: true, Retained: d.Address.Until != lease.Forever}, nil
	}
	return vip.State{}, errors.ErrUnsupported
}

func (d testAddress) Retain(lifetime time.Duration) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Mute == nil && !d.off {
		d.Address.Until = d.World.Now() + lifetime
	}
	return d.Mute
}

func (d testAddress) Listen(ctx context.Context, limit time.Duration, borrowed bool) (vip.Heard, error) {
	d.Set(func() {
		d.Address.Probes++
		d.Address.borrowed = borrowed
	})
	heard := d.hear()
	if heard.Owner != nil {
		return heard, nil
	}
	return heard, Spend(ctx, limit)
}

func (d testAddress) Yield(_ context.Context, owner net.HardwareAddr) error {
	d.Set(func() {
		if d.Address.Until != lease.Forever {
			d.Address.Until = 0
		}
	})
	for _, o := range d.World.Hosts {
		if hardware, _ := (testAddress{o}).HardwareAddr(); slices.Equal(hardware, owner) {
			d.tellNeighbours(o.Name)
		}
	}
	return nil
}

func (d testAddress) Reinstate(context.Context) bool {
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
