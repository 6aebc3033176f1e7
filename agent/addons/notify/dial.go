package notify

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// lookupLimit leaves most of an attempt's time to the addresses that are remembered.
	lookupLimit = 4 * time.Second
	// connectLimit is the time for each of these.
	connectLimit = 4 * time.Second
	// How long after a lookup a name is looked up again.
	refreshAfter     = time.Hour
	retryLookupAfter = 5 * time.Minute
)

// dialer connects to targets, also while the fence silences this host: the loss of all others is the alarm that matters
// most. Its own lookups pass the fence too. Those of a resolver in a pod, or over HTTPS, do not, and the resolver may
// have been on a lost host. So a host with a fence remembers the addresses of the targets.
type dialer struct {
	connect func(ctx context.Context, network, addr string) (net.Conn, error)
	resolve func(ctx context.Context, network, host string) ([]netip.Addr, error)
	due     chan struct{} // wakes run

	mu    sync.Mutex
	names map[string]*rememberedName
}

type rememberedName struct {
	addresses []netip.Addr
	refreshAt time.Time
}

func newDialer() *dialer {
	resolver := &net.Resolver{PreferGo: true, Dial: (&net.Dialer{Control: gate.PassHostFence}).DialContext}
	return &dialer{
		connect: (&net.Dialer{Control: gate.PassHostFence, Resolver: resolver}).DialContext,
		resolve: resolver.LookupNetIP,
		due:     make(chan struct{}, 1),
		names:   map[string]*rememberedName{},
	}
}

// prepareForFence has the addresses of the targets remembered, if this host has a fence.
func (m *Manager) prepareForFence() {
	recipients := m.snapshot().recipients
	if len(recipients) == 0 || m.cluster.Simulated || !hostfence.HasLease() {
		return
	}
	var hosts []string
	for _, r := range recipients {
		hosts = append(hosts, (&url.URL{Host: r.Host}).Hostname())
	}
	m.dialer.cacheAddresses(hosts)
}

// cacheAddresses wakes run if one of some names is new, or due.
func (d *dialer) cacheAddresses(hosts []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.names, func(host string, _ *rememberedName) bool { return !slices.Contains(hosts, host) })
	for _, host := range hosts {
		if d.names[host] == nil {
			d.names[host] = new(rememberedName)
		}
		if time.Now().After(d.names[host].refreshAt) {
			wait.Wake(d.due)
		}
	}
}

func (d *dialer) run(ctx context.Context) {
	for wait.On(ctx, d.due) {
		d.refresh(ctx)
	}
}

// refresh looks up the names that are due.
func (d *dialer) refresh(ctx context.Context) {
	var due []string
	d.mu.Lock()
	for host, name := range d.names {
		if time.Now().After(name.refreshAt) {
			name.refreshAt = time.Now().Add(retryLookupAfter)
			due = append(due, host)
		}
	}
	d.mu.Unlock()
	for _, host := range due {
		_ = d.lookUp(ctx, host) // The earlier addresses stay.
	}
}

// lookUp renews the addresses of a name that is to be remembered.
func (d *dialer) lookUp(ctx context.Context, host string) error {
	addresses, err := d.resolve(ctx, "ip", host)
	d.mu.Lock()
	defer d.mu.Unlock()
	if name := d.names[host]; name != nil && err == nil {
		name.addresses = addresses
		name.refreshAt = time.Now().Add(refreshAfter)
	}
	return err
}

func (d *dialer) addressesOf(host string) []netip.Addr {
	d.mu.Lock()
	defer d.mu.Unlock()
	if name := d.names[host]; name != nil {
		return name.addresses
	}
	return nil
}

// resolverAnswers reports whether a lookup has a result, which may be that the name does not exist.
func (d *dialer) resolverAnswers(ctx context.Context, host string) bool {
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	var failure *net.DNSError
	err := d.lookUp(ctx, host)
	return err == nil || (errors.As(err, &failure) && failure.IsNotFound)
}

func (d *dialer) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	host, port, _ := net.SplitHostPort(addr) // connect reports that.
	remembered := d.addressesOf(host)
	if len(remembered) == 0 || d.resolverAnswers(ctx, host) {
		return d.connect(ctx, network, addr)
	}
	for _, address := range remembered {
		limited, cancel := context.WithTimeout(ctx, connectLimit)
		conn, err = d.connect(limited, network, net.JoinHostPort(address.Unmap().String(), port))
		cancel()
		if err == nil {
			break
		}
	}
	return conn, err
}
