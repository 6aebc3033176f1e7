package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// SiteName is the name that a [LANClient] resolves, and whose page /hostname it gets.
const SiteName = "site.home.test"

const lanTimeout = 2 * time.Second

// LANClient is a device of the household. Five times a second it asks for HTTP on port 80 and DNS on port 53 at each of
// its addresses. It forgets its ARP entry for the virtual IP each time: a busy client would otherwise keep using a host
// that no new one can find. It is on the bridge, which partitions do not affect.
type LANClient struct {
	lab     *Lab
	stop    context.CancelFunc
	running sync.WaitGroup
	err     error // why it has ended by itself

	mu      sync.Mutex
	since   time.Time // of the last Take
	targets []*lanTarget
}

// lanTarget is a service at an address.
type lanTarget struct {
	service, address string
	ask              func(ctx context.Context, address string) error
	results          []lanResult // in the order of sending
}

type lanResult struct {
	sent time.Time
	err  error
}

// StartLANClient starts a client of some IP addresses. The caller ends it with Stop.
func (l *Lab) StartLANClient(addresses ...string) *LANClient {
	ctx, stop := context.WithCancel(context.Background())
	c := &LANClient{lab: l, stop: stop}
	for _, address := range addresses {
		c.targets = append(c.targets, &lanTarget{service: "HTTP", address: address, ask: c.getPage}, &lanTarget{service: "DNS", address: address, ask: c.resolve})
	}
	c.running.Go(func() {
		for tick := time.Tick(Stretch(probeEvery)); ctx.Err() == nil; <-tick {
			if err := l.Do(forgetVIP); err != nil {
				c.err = fmt.Errorf("delete the client's ARP entry for %s: %w", VIP, err)
				return
			}
			for _, target := range c.targets {
				c.running.Go(func() { c.try(target) })
			}
		}
	})
	return c
}

// Stop ends the client.
func (c *LANClient) Stop() error {
	c.stop()
	c.running.Wait()
	return c.err
}

func forgetVIP() error {
	bridge, err := netlink.LinkByName("br0")
	if err != nil {
		return err
	}
	err = netlink.NeighDel(&netlink.Neigh{LinkIndex: bridge.Attrs().Index, IP: vipBytes})
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

func (c *LANClient) try(target *lanTarget) {
	ctx, cancel := context.WithTimeout(context.Background(), Stretch(lanTimeout))
	defer cancel()
	sent := time.Now()
	err := target.ask(ctx, target.address)
	c.mu.Lock()
	defer c.mu.Unlock()
	if sent.After(c.since) {
		target.results = slices.Insert(target.results, target.indexAt(sent), lanResult{sent, err})
	}
}

// indexAt returns the index of the first request that was not sent before a moment.
func (t *lanTarget) indexAt(moment time.Time) int {
	i, _ := slices.BinarySearchFunc(t.results, moment, func(r lanResult, at time.Time) int { return r.sent.Compare(at) })
	return i
}

func (c *LANClient) getPage(ctx context.Context, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/hostname", nil)
	if err != nil {
		return err
	}
	req.Host = SiteName
	transport := http.Transport{DisableKeepAlives: true, DialContext: func(_ context.Context, network, address string) (net.Conn, error) {
		return c.lab.DialContext(ctx, network, address) // the transport's own context outlives the request
	}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

func (c *LANClient) resolve(ctx context.Context, address string) error {
	conn, err := c.lab.DialContext(ctx, "udp", address+":53")
	if err != nil {
		return err
	}
	defer conn.Close()
	client := dns.Client{Timeout: Stretch(lanTimeout)}
	reply, _, err := client.ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion(SiteName+".", dns.TypeA), &dns.Conn{Conn: conn})
	if err == nil && len(reply.Answer) == 0 {
		return fmt.Errorf("the reply has no address: %s", dns.RcodeToString[reply.Rcode])
	}
	return err
}

// WaitAnswers waits until both services answer a new request at all addresses, apart from the excused ones.
func (c *LANClient) WaitAnswers(ctx context.Context, excused ...string) error {
	begin := time.Now()
	return c.waitEach(ctx, "the services to answer on the LAN", func(t *lanTarget) error {
		fresh := t.results[t.indexAt(begin):]
		switch {
		case slices.Contains(excused, t.address):
			return nil
		case len(fresh) == 0:
			return errors.New("no request has ended")
		}
		return fresh[len(fresh)-1].err
	})
}

// WaitSilence waits until both services are down at an address, and have been for some time.
func (c *LANClient) WaitSilence(ctx context.Context, address string, length time.Duration) error {
	return c.waitEach(ctx, address+" to fall silent", func(t *lanTarget) error {
		if t.address != address || slices.ContainsFunc(t.outages(), func(o Outage) bool { return o.Open && o.Length >= length }) {
			return nil
		}
		return fmt.Errorf("it has answered within %v", length)
	})
}

// WaitQuiet waits until both services have answered all new requests at an address for some time.
func (c *LANClient) WaitQuiet(ctx context.Context, address string, length time.Duration) error {
	begin := time.Now()
	return c.waitEach(ctx, address+" to answer steadily", func(t *lanTarget) error {
		if t.address != address {
			return nil
		}
		fresh := t.results[t.indexAt(begin):]
		for _, r := range slices.Backward(fresh) {
			if r.err != nil || fresh[len(fresh)-1].sent.Sub(r.sent) >= length {
				return r.err
			}
		}
		return fmt.Errorf("it has answered for less than %v", length)
	})
}

func (c *LANClient) waitEach(ctx context.Context, what string, check func(*lanTarget) error) error {
	return Until(ctx, what, func(context.Context) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		var errs []error
		for _, t := range c.targets {
			if err := check(t); err != nil {
				errs = append(errs, fmt.Errorf("%s at %s: %w", t.service, t.address, err))
			}
		}
		return errors.Join(errs...)
	})
}

// Take returns the outages since its last call. Requests that are still under way count neither now nor later.
func (c *LANClient) Take() (all Outages) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.since = time.Now()
	for _, t := range c.targets {
		all = append(all, t.outages()...)
		t.results = nil
	}
	return all
}

func (t *lanTarget) outages() (all Outages) {
	down := false
	for _, r := range t.results {
		if r.err != nil && !down {
			all = append(all, Outage{Service: t.service, Address: t.address, From: r.sent, Err: r.err})
		}
		if r.err != nil || down {
			last := &all[len(all)-1]
			last.Length = r.sent.Sub(last.From)
			last.Open = r.err != nil
		}
		down = r.err != nil
	}
	return all
}

// Outage lasts from the sending of a request that failed to that of the next one that succeeded.
type Outage struct {
	Service, Address string
	From             time.Time
	Length           time.Duration
	Open             bool  // none has succeeded yet
	Err              error // of the first request
}

// Outages is what a [LANClient] has met.
type Outages []Outage

// Audit returns an error with the outages that reach a limit, apart from those at excused addresses.
func (all Outages) Audit(limit time.Duration, excused ...string) error {
	long := slices.DeleteFunc(slices.Clone(all), func(o Outage) bool { return o.Length < limit || slices.Contains(excused, o.Address) })
	if len(long) > 0 {
		return fmt.Errorf("sound services did not answer on the LAN:\n%s", long)
	}
	return nil
}

// String has a line for each outage, with the time of day as in the journals.
func (all Outages) String() string {
	var b strings.Builder
	for _, o := range all {
		fmt.Fprintf(&b, "%s at %s from %s for %.1f s: %v\n", o.Service, o.Address, o.From.Format("15:04:05.0"), o.Length.Seconds(), o.Err)
	}
	return b.String()
}
