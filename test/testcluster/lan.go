package testcluster

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/avahi"
)

// LAN carries announcements between the hosts of a world. Every host that a packet reaches sees them a
// second later.
type LAN struct {
	World   *World
	mu      sync.Mutex
	boards  []*testBoard
	silent  []string        // see withoutGoodbye
	foreign map[string]bool // the host labels of other devices
}

// multicast is the time until an announcement is seen.
const multicast = time.Second

// board returns what Net.Board makes for a host.
func (l *LAN) board(h *Host) func(avahi.Config) cluster.Announcements {
	if l == nil {
		return nil
	}
	return func(avahi.Config) cluster.Announcements {
		return &testBoard{lan: l, ip: h.IP, changes: make(chan struct{}, 1)}
	}
}

// Seen returns what the host at an address sees.
func (l *LAN) Seen(ip string) (out []avahi.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.boards {
		if b.ip != ip && l.World.Net.IsCut(b.ip, ip) || time.Since(b.at) < multicast {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(b.want)) {
			s := b.want[key]
			e := avahi.Entry{Name: s.Name, Type: s.Type, Host: s.Host, Addr: s.Addr, Port: s.Port, TXT: s.TXT, Local: b.ip == ip}
			if !e.Addr.IsValid() {
				e.Addr = netip.MustParseAddr(b.ip)
			}
			out = append(out, e)
		}
	}
	return out
}

// Keep has the present announcements of a host outlast its agent, as they do in caches after a power cut.
func (l *LAN) Keep(h *Host) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.boards, func(b *testBoard) bool { return b.ip == h.IP })
	cached := *l.boards[i]
	l.boards = append(l.boards, &cached)
}

// testBoard is one host's side of the LAN, in place of an avahi.Announcements.
type testBoard struct {
	lan     *LAN
	ip      string
	changes chan struct{}
	at      time.Time // since when it announces
	want    map[string]avahi.Service
	hosts   map[string]netip.Addr
}

func (b *testBoard) Run(ctx context.Context) error {
	b.lan.mu.Lock()
	b.at = time.Now()
	b.lan.boards = append(b.lan.boards, b)
	b.lan.mu.Unlock()
	t := time.NewTicker(multicast)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			b.lan.mu.Lock()
			defer b.lan.mu.Unlock()
			b.lan.boards = slices.DeleteFunc(b.lan.boards, func(o *testBoard) bool { return o == b })
			return nil
		case <-t.C:
			select {
			case b.changes <- struct{}{}:
			default:
			}
		}
	}
}

func (b *testBoard) Publish(want map[string]avahi.Service) {
	b.lan.mu.Lock()
	defer b.lan.mu.Unlock()
	b.want = maps.Clone(want)
}

func (b *testBoard) PublishHosts(want map[string]netip.Addr) {
	b.lan.mu.Lock()
	defer b.lan.mu.Unlock()
	b.hosts = maps.Clone(want)
}

func (b *testBoard) TakenHosts() map[string]bool {
	b.lan.mu.Lock()
	defer b.lan.mu.Unlock()
	return maps.Clone(b.lan.foreign)
}

// SetForeignHosts gives these host labels to other devices.
func (l *LAN) SetForeignHosts(labels ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.foreign = map[string]bool{}
	for _, label := range labels {
		l.foreign[label] = true
	}
}

// Resolve returns the hosts that answer for a label, each as its address=the answer.
func (l *LAN) Resolve(label string) (answers []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.boards {
		if addr, ok := b.hosts[label]; ok && !l.foreign[label] {
			answers = append(answers, b.ip+"="+addr.String())
		}
	}
	slices.Sort(answers)
	return answers
}

func (b *testBoard) HandOver(key string) {
	b.lan.mu.Lock()
	defer b.lan.mu.Unlock()
	b.lan.silent = append(b.lan.silent, b.want[key].Name+"@"+b.ip)
}

// WithoutGoodbye returns the services that were withdrawn without a goodbye, as name@address.
func (l *LAN) WithoutGoodbye() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.silent, " ")
}

func (b *testBoard) Published() (out []avahi.Published) {
	b.lan.mu.Lock()
	defer b.lan.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.want)) {
		out = append(out, avahi.Published{Key: key, Service: b.want[key], ActualName: b.want[key].Name, State: avahi.Announced})
	}
	return out
}

func (b *testBoard) Browse(...string) func() { return func() {} }

func (b *testBoard) Found() []avahi.Entry { return b.lan.Seen(b.ip) }

func (b *testBoard) Changes() <-chan struct{} { return b.changes }

func (b *testBoard) Backend() string { return "memory" }
