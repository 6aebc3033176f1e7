package cloudy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"relevo.dev/relevo/agent/util/wait"
)

// Timing of the bridge.
const (
	writePause  = 5 * time.Second // between changes of the tag, because each goes to every node of the community
	firstWait   = time.Second     // between attempts while alone; doubled each time up to longestWait
	longestWait = time.Minute     // each pause is varied at random by up to a half
	settledWait = time.Minute     // between checks for missing members of Join
)

// Run takes part in the ring until ctx ends. Then it leaves and returns after a few seconds at
// most. If the port is taken or nobody answers, it tries again and again; [Bridge.Status] tells
// why.
func (b *Bridge) Run(ctx context.Context) {
	retry := wait.Backoff{First: firstWait, Longest: longestWait}
	for {
		begun := time.Now()
		err := b.runSerf(ctx)
		b.forgetMembers()
		if ctx.Err() != nil {
			return
		}
		if time.Since(begun) > longestWait {
			retry.Reset()
		}
		if b.setError(err) {
			b.log.Error("cannot enter Cloudy's ring; trying again", "err", err)
		}
		wait.For(ctx, retry.Next())
	}
}

// setError records why the bridge is not in the ring, and reports whether the reason is new.
func (b *Bridge) setError(err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	news := err != nil && (b.err == nil || b.err.Error() != err.Error())
	b.err = err
	wait.Wake(b.changes)
	return news
}

// serfConfig returns the configuration of Serf. Protocol 4 and the timing of the WAN profile are
// those of Cloudy. With others this host and the ring would take each other for dead.
func (b *Bridge) serfConfig(events chan<- serf.Event) (*serf.Config, error) {
	ml := memberlist.DefaultWANConfig()
	ml.BindAddr, ml.BindPort = b.cfg.BindAddr, b.cfg.Port
	ml.AdvertiseAddr, ml.AdvertisePort = cmp.Or(b.cfg.AdvertiseAddr, b.cfg.BindAddr), b.cfg.Port
	if a, err := netip.ParseAddr(ml.AdvertiseAddr); err == nil && a.IsUnspecified() {
		ml.AdvertiseAddr = "" // memberlist then chooses a private address
	}
	ml.TCPTimeout = 5 * time.Second // limits how long leaving takes; the profile has 30 s
	// Serf's messages are mostly about other people's boards that come and go.
	ml.Logger = slog.NewLogLogger(b.log.With("from", "Cloudy's ring").Handler(), slog.LevelDebug)
	ml.Alive = admission{b}
	open := b.cfg.Transport
	if open == nil {
		open = func(bind string, port int) (memberlist.NodeAwareTransport, error) {
			return memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{bind}, BindPort: port, Logger: ml.Logger})
		}
	}
	t, err := open(b.cfg.BindAddr, b.cfg.Port)
	if err != nil {
		return nil, fmt.Errorf("%w; if Cloudy's own serf uses the port, stop it or set another cloudy.port", err)
	}
	if ml.Transport = t; b.cfg.Bound != nil {
		ml.Transport = b.cfg.Bound(t)
	}
	c := serf.DefaultConfig()
	c.Init()
	c.NodeName = b.cfg.Node
	c.ProtocolVersion = 4
	c.MemberlistConfig = ml
	c.EventCh = events
	c.Logger, c.LogOutput = ml.Logger, nil
	c.DisableCoordinates = true
	c.EnableNameConflictResolution = false // otherwise another member with our name could end this one
	c.BroadcastTimeout = time.Second       // limits how long leaving takes, too; gossip continues meanwhile
	c.LeavePropagateDelay = time.Second
	// Members that are gone are kept for this time. Cloudy's day would let a flood of members
	// fill the memory.
	c.ReconnectTimeout, c.TombstoneTimeout = time.Hour, time.Hour
	return c, nil
}

func (b *Bridge) runSerf(ctx context.Context) error {
	at := net.JoinHostPort(b.cfg.BindAddr, strconv.Itoa(b.cfg.Port))
	events := make(chan serf.Event, 256)
	conf, err := b.serfConfig(events)
	if err != nil {
		return fmt.Errorf("enter Cloudy's ring at %s: %w", at, err)
	}
	tag := b.currentTag()
	conf.Tags = serfTags(tag)
	s, err := serf.Create(conf)
	if err != nil {
		conf.MemberlistConfig.Transport.Shutdown()
		return fmt.Errorf("enter Cloudy's ring at %s: %w", at, err)
	}
	b.setError(nil)
	sctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	var tasks, listener sync.WaitGroup
	listener.Go(func() { b.handleEvents(events, ended) })
	tasks.Go(func() { b.join(sctx, s) })
	tasks.Go(func() { b.gossipList(sctx, s, tag) })
	tasks.Go(func() { b.decodeLoop(sctx) })
	defer func() {
		cancel()
		tasks.Wait()
		// Leave, so that our services disappear at once and not when the ring notices.
		if err := s.Leave(); err != nil {
			b.log.Debug("leave Cloudy's ring", "err", err)
		}
		if err := s.Shutdown(); err != nil {
			b.log.Debug("end of Cloudy's ring", "err", err)
		}
		close(ended)
		listener.Wait()
	}()
	select {
	case <-ctx.Done():
		return nil
	case <-s.ShutdownCh():
		return errors.New("the Serf of Cloudy's ring ended by itself")
	}
}

func serfTags(list string) map[string]string {
	if list == "" {
		return map[string]string{}
	}
	return map[string]string{tagName: list}
}

func (b *Bridge) currentTag() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.tag
}

func (b *Bridge) gossipList(ctx context.Context, s *serf.Serf, written string) {
	for {
		if tag := b.currentTag(); tag != written {
			// An error means that no member confirmed the tag in time. The tag is set all the
			// same, and spreads with the next exchange.
			if err := s.SetTags(serfTags(tag)); err != nil {
				b.log.Debug("the list of services was not confirmed in time", "err", err)
			}
			written = tag
			b.log.Info("list of services for Cloudy written", "bytes", len(tag))
			wait.For(ctx, writePause)
		}
		if !wait.On(ctx, b.newTag) {
			return
		}
	}
}

// join enters the ring through the configured members, and regularly checks whether one is
// missing.
func (b *Bridge) join(ctx context.Context, s *serf.Serf) {
	retry := wait.Backoff{First: firstWait, Longest: longestWait}
	for in := false; ; {
		present, alone := b.liveAddresses()
		for _, a := range b.cfg.Join {
			if ctx.Err() != nil {
				return
			}
			if present[a] || a == b.ownAddress() {
				continue
			}
			n, err := s.Join([]string{a}, true)
			b.log.Debug("joining Cloudy's ring", "addr", a, "reached", n, "err", err)
			if err == nil {
				present, alone = b.liveAddresses()
			}
		}
		next := settledWait
		if alone && len(b.cfg.Join) > 0 {
			next = retry.Next()
		} else {
			retry.Reset()
		}
		if alone == in {
			in = !alone
			b.log.Info(map[bool]string{true: "in Cloudy's ring", false: "alone in Cloudy's ring"}[in])
		}
		if !wait.For(ctx, next/2+rand.N(next)) {
			return
		}
	}
}

func (b *Bridge) ownAddress() string {
	return net.JoinHostPort(cmp.Or(b.cfg.AdvertiseAddr, b.cfg.BindAddr), strconv.Itoa(b.cfg.Port))
}

func (b *Bridge) liveAddresses() (at map[string]bool, alone bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	at = make(map[string]bool, len(b.peers))
	for _, p := range b.peers {
		at[p.addr.String()] = true
	}
	return at, len(b.peers) == 0
}

// handleEvents receives Serf's events. Serf holds locks meanwhile, so this must not call it, and
// must be quick.
func (b *Bridge) handleEvents(events <-chan serf.Event, end <-chan struct{}) {
	for {
		select {
		case ev := <-events:
			if me, ok := ev.(serf.MemberEvent); ok {
				b.updateMembers(me.Type, me.Members)
			}
		case <-end:
			return
		}
	}
}
