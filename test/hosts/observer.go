package hosts

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Observer records which hosts answer as the master: with an API, at their own address or on their loopback, and for
// the virtual IP. Unlike [Audit] it accepts processes and addresses that are silent, since a host whose disk stalls
// cannot remove them. It runs nothing on the hosts, and reads nothing from their disks.
//
// Two APIs are never allowed. A candidate without a lease serves the virtual IP for other ports until it hears a
// master, so two hosts may have that while they are cut from each other, and for less than maxShared otherwise.
type Observer struct {
	stop   context.CancelFunc
	probes errgroup.Group

	mu      sync.Mutex
	answers map[subject][]answer
}

// subject is what only one host may answer for.
type subject string

const (
	theAPI  subject = "the API"
	thePort subject = "the API's port at the virtual IP"
	theVIP  subject = "the virtual IP"
)

// answer says that a host answered a probe at some moment between from and to.
type answer struct {
	host, probe string
	from, to    time.Time
	cutFrom     []string // the hosts that may answer beside it
}

const (
	loopback   = "127.0.0.1"
	probeEvery = 200 * time.Millisecond
	// maxSilence is the longest pause after which a host still counts as having answered throughout. The mastership does
	// not go to another host and back as quickly.
	maxSilence = 2 * time.Second
	// maxShared is the second in which a host has to give the virtual IP up, with a margin for a busy machine.
	maxShared = 3 * time.Second
)

// Observe starts to probe hosts, with the credentials of k. The caller ends it with Stop.
func (l *Lab) Observe(k *Kube, hosts ...*Host) (*Observer, error) {
	config := &tls.Config{InsecureSkipVerify: true} // an answer counts whatever its certificate
	if k.Cert != nil {
		cert, err := tls.X509KeyPair(k.Cert, k.Key)
		if err != nil {
			return nil, fmt.Errorf("read the certificate for probes of the API: %w", err)
		}
		config.Certificates = []tls.Certificate{cert}
	}
	bridge, err := l.openBridge()
	if err != nil {
		return nil, fmt.Errorf("open a packet socket on the bridge: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	o := &Observer{stop: stop, answers: map[subject][]answer{}}
	o.probes.Go(func() error {
		defer bridge.Close()
		return o.probeVIP(ctx, bridge, hosts)
	})
	for _, h := range hosts {
		for ip, dial := range map[string]func(context.Context, string, string) (net.Conn, error){h.IP.String(): l.DialContext, loopback: h.DialContext} {
			transport := &http.Transport{TLSClientConfig: config, TLSHandshakeTimeout: maxSilence,
				DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					ctx, cancel := context.WithTimeout(ctx, probeEvery) // a kernel answers at once, or has dropped the packet
					defer cancel()
					return dial(ctx, network, address)
				}}
			o.probes.Go(func() error { return o.probeAPI(ctx, transport, h, ip, k.Token) })
		}
	}
	return o, nil
}

// probeAPI counts every HTTP response, except that of a hot standby on its loopback. The connection is kept, because
// handshakes would load a slow host.
func (o *Observer) probeAPI(ctx context.Context, transport *http.Transport, h *Host, ip, token string) error {
	defer transport.CloseIdleConnections()
	client := http.Client{Transport: transport, Timeout: maxSilence}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("https://%s:%d/livez/ping", ip, APIPort), nil)
	if err != nil {
		return err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	for tick := time.Tick(Stretch(probeEvery)); ctx.Err() == nil; <-tick {
		sent := time.Now()
		if resp, err := client.Do(req); err == nil {
			if ip != loopback || !h.isHotStandby() {
				o.record(theAPI, answer{host: h.Name, probe: ip, from: sent, to: time.Now()})
			}
			io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
	}
	return nil
}

func (o *Observer) record(s subject, a answer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.answers[s] = append(o.answers[s], a)
}

// Stop ends the probes. The error says when two hosts answered at once, or that none ever did.
func (o *Observer) Stop() error {
	o.stop()
	return errors.Join(o.probes.Wait(), o.checkAll())
}

func (o *Observer) checkAll() error {
	return errors.Join(o.check(theAPI), o.check(thePort), o.check(theVIP))
}

func (o *Observer) check(s subject) error {
	o.mu.Lock()
	all := slices.Clone(o.answers[s])
	o.mu.Unlock()
	if len(all) == 0 {
		return fmt.Errorf("no host ever answered for %s, so the probes prove nothing", s)
	}
	both := overlapping(all)
	if slices.ContainsFunc(periodsOf(both), func(p *period) bool { return s != theVIP || p.to.Sub(p.from) >= Stretch(maxShared) }) {
		return fmt.Errorf("two hosts answered for %s at once:\n%s", s, describe(s, both))
	}
	return nil
}

// overlapping returns the answers that another host has both preceded and followed. A handover has none, however late
// the old master's last answer is read.
func overlapping(all []answer) (both []answer) {
	follows := func(first, second answer) bool {
		pause := second.from.Sub(first.to)
		return pause >= 0 && pause < maxSilence
	}
	byHost := map[string][]answer{}
	for _, a := range all {
		byHost[a.host] = append(byHost[a.host], a)
	}
	for _, a := range all {
		for host, others := range byHost {
			if host == a.host || slices.Contains(a.cutFrom, host) {
				continue
			}
			if slices.ContainsFunc(others, func(b answer) bool { return follows(b, a) }) &&
				slices.ContainsFunc(others, func(b answer) bool { return follows(a, b) }) {
				both = append(both, a)
			}
		}
	}
	return both
}

// period is a time throughout which a host answered.
type period struct {
	answer
	probes map[string]bool
}

func periodsOf(answers []answer) (periods []*period) {
	last := map[string]*period{}
	for _, a := range answers {
		p := last[a.host]
		if p == nil || a.from.Sub(p.to) >= maxSilence {
			p = &period{a, map[string]bool{}}
			periods, last[a.host] = append(periods, p), p
		}
		p.to, p.probes[a.probe] = a.to, true
	}
	return periods
}

// describe lists the periods in which each host answered, with the time of day as in the journals.
func describe(s subject, answers []answer) string {
	var b strings.Builder
	for _, p := range periodsOf(answers) {
		fmt.Fprintf(&b, "%s answered for %s %v from %s for %.1f s\n", p.host, s, slices.Sorted(maps.Keys(p.probes)), p.from.Format("15:04:05.0"), p.to.Sub(p.from).Seconds())
	}
	return b.String()
}

// String lists who answered when.
func (o *Observer) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return describe(theAPI, o.answers[theAPI]) + describe(theVIP, o.answers[theVIP])
}
