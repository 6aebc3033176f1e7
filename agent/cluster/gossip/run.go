package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"relevo.dev/relevo/agent/util/wait"
)

// The pace of joining.
const (
	firstWait   = time.Second      // between two rounds while alone; doubled each time up to
	longestWait = 10 * time.Second // this; each wait varies by up to a half
	settledWait = time.Minute      // between two rounds while not alone
	joinTimeout = 10 * time.Second // for Config.Join
	// perRound limits the addresses that one round tries. Each may take memberlist's TCPTimeout,
	// and new discoveries should not wait behind boards that are long gone. The next round goes on
	// with the rest.
	perRound = 8
)

// Run takes part in the gossip until ctx ends, and returns when everything has stopped. It fails
// only if it cannot begin; from later errors it recovers.
func (p *Pool) Run(ctx context.Context) error {
	advertise := cmp.Or(p.cfg.AdvertiseAddr, p.cfg.BindAddr)
	retry := wait.Backoff{First: firstWait, Longest: longestWait}
	for first := true; ; first = false {
		p.mu.Lock()
		left := p.left
		p.mu.Unlock()
		if left && !first { // this host left between two sessions
			<-ctx.Done()
			return nil
		}
		begun := time.Now()
		next, err := p.runSession(ctx, advertise)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && first && errors.Is(err, errEnter):
			return err
		case err == nil && next != "":
			p.log.Info("gossip from another address", "addr", next, "before", advertise)
			advertise = next
			retry.Reset()
			continue
		}
		if time.Since(begun) > longestWait {
			retry.Reset()
		}
		pause := retry.Next()
		p.log.Error("gossip interrupted; beginning again", "addr", advertise, "in", pause, "err", err)
		select {
		case <-ctx.Done():
			return nil
		case next := <-p.restart:
			advertise = next
		case <-time.After(pause):
		}
	}
}

var errEnter = errors.New("enter the gossip pool")

// open opens the network for a session, and sends all of Serf's events to events.
//
// Serf puts a handler of its own before the channel in its configuration. It answers queries of
// other members to Serf itself. Some of those list the gossip keys or change them: whoever stole
// the old key would be told the new one during the rotation. So the channel is put back before
// anybody can send to that handler.
func (p *Pool) open(conf *serf.Config, events chan<- serf.Event) error {
	c := conf.MemberlistConfig
	open := p.cfg.Transport
	if open == nil {
		open = func(bind string, port int) (memberlist.NodeAwareTransport, error) {
			return listen(bind, port, p.log)
		}
	}
	t, err := open(c.BindAddr, c.BindPort)
	if err != nil {
		return err
	}
	b := Bound(t, maxStreams, maxStreamsPerIP)
	b.beforeStart = func() { conf.EventCh = events }
	c.Transport = b
	return nil
}

// runSession runs one Serf until ctx ends, or until it should start again at the address next.
func (p *Pool) runSession(ctx context.Context, advertise string) (next string, err error) {
	events := make(chan serf.Event, 1024)
	conf, err := p.settings(advertise, events)
	if err != nil {
		return "", fmt.Errorf("%w at %s: %w", errEnter, advertise, err)
	}
	if err := p.open(conf, events); err != nil {
		return "", fmt.Errorf("%w at %s: %w%s", errEnter, advertise, err, portAdvice(err, p.cfg.Port))
	}
	p.mu.Lock()
	conf.Tags = maps.Clone(p.tags)
	applied := maps.Clone(p.tags)
	p.mu.Unlock()
	s, err := serf.Create(conf)
	if err != nil {
		conf.MemberlistConfig.Transport.Shutdown()
		return "", fmt.Errorf("%w at %s: %w", errEnter, net.JoinHostPort(advertise, strconv.Itoa(p.cfg.Port)), err)
	}
	self := s.LocalMember()
	p.conflicts.alive(&self)
	p.mu.Lock()
	p.serf, p.running = s, true
	p.mu.Unlock()
	p.changed()

	sctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	ended := make(chan struct{})
	wg.Go(func() { p.rejoin(sctx, s) })
	wg.Go(func() { p.sendTags(sctx, s, conf, applied) })
	wg.Go(func() { p.observe(events, ended) })
	defer func() {
		cancel()
		p.mu.Lock()
		p.running = false
		p.mu.Unlock()
		p.leaving.Wait() // Serf does not support Leave and Shutdown at the same time
		if err := s.Shutdown(); err != nil {
			p.log.Debug("end of the gossip", "err", err)
		}
		close(ended)
		wg.Wait()
	}()
	for {
		select {
		case <-ctx.Done():
			return "", nil
		case <-s.ShutdownCh():
			return "", errors.New("it ended by itself")
		case next = <-p.restart:
			p.mu.Lock()
			left := p.left
			p.mu.Unlock()
			if left || next == advertise {
				continue
			}
			// Leave first, so that the others accept the new address at once instead of waiting for
			// the old one to die.
			cancel()
			if err := s.Leave(); err != nil {
				p.log.Debug("leave before a new address", "err", err)
			}
			return next, nil
		}
	}
}

// observe handles Serf's events. Serf holds locks while it sends them, so nothing here may call it.
func (p *Pool) observe(events <-chan serf.Event, end <-chan struct{}) {
	for {
		select {
		case ev := <-events:
			if me, ok := ev.(serf.MemberEvent); ok {
				p.memberEvent(me)
			}
		case <-end:
			return
		}
	}
}

// memberEvent records what happened to members.
func (p *Pool) memberEvent(me serf.MemberEvent) {
	p.mu.Lock()
	for _, m := range me.Members {
		at := addrPort(&m)
		if me.Type != serf.EventMemberUpdate {
			p.log.Info(me.Type.String(), "node", m.Name, "addr", at.String())
		}
		if m.Name == p.cfg.Node {
			continue
		}
		switch me.Type {
		case serf.EventMemberJoin, serf.EventMemberUpdate:
			p.ready = true
			p.conflicts.alive(&m)
			p.peers.add(at, m.Name)
		case serf.EventMemberFailed, serf.EventMemberLeave, serf.EventMemberReap:
			p.conflicts.gone(m.Name)
		}
	}
	err := p.peers.save()
	p.mu.Unlock()
	if err != nil {
		p.log.Error("the addresses of the members were not stored: after a power cut this host may not find the others", "err", err)
	}
	p.changed()
}

// sendTags gossips new tags. applied holds those that Serf began with.
//
// It does what Serf's SetTags does, but does not wait for the broadcast.
func (p *Pool) sendTags(ctx context.Context, s *serf.Serf, conf *serf.Config, applied map[string]string) {
	for {
		p.mu.Lock()
		changed := ctx.Err() == nil && !maps.Equal(p.tags, applied)
		if changed {
			applied = maps.Clone(p.tags)
			conf.Tags = applied
		}
		p.mu.Unlock()
		if changed {
			// The broadcast goes on after this timeout, which is the only error. Neither the next change nor the end of
			// the session should wait for its repetitions. A timeout of 0 would wait for ever.
			_ = s.Memberlist().UpdateNode(time.Nanosecond)
		}
		select {
		case <-ctx.Done():
			return
		case <-p.newTags:
		}
	}
}

// rejoin joins again and again: every few seconds while alone, every minute if there are addresses
// of members that this host does not see.
func (p *Pool) rejoin(ctx context.Context, s *serf.Serf) {
	var told []string
	retry := wait.Backoff{First: firstWait, Longest: longestWait}
	for {
		alone := p.joinRound(ctx, s)
		pause := settledWait
		switch {
		case alone:
			pause = retry.Next()
		case len(told) < tellReturn:
			told = append(told, p.tellOfReturn(s, told))
			pause = longestWait
		case p.conflicts.recentClaim():
			pause = 2 * firstWait // the others will soon drop this host's old address
			retry.Reset()
		default:
			retry.Reset()
		}
		if !p.callBackFor(ctx, s, pause/2+rand.N(pause)) {
			return
		}
	}
}

// Heard tells the pool that a member has shown itself in another way than by gossip.
func (p *Pool) Heard(node string) {
	select {
	case p.heard <- node:
	default: // its next connection tells it again
	}
}

// callBackFor spends a pause on joining the failed members that are [Pool.Heard]. Serf would try one of them only every
// 30 s. It returns false when ctx ends.
func (p *Pool) callBackFor(ctx context.Context, s *serf.Serf, pause time.Duration) bool {
	end := time.After(pause)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-end:
			return true
		case node := <-p.heard:
			if m, known := p.Member(node); known && m.Status == Failed {
				_, err := s.Join([]string{net.JoinHostPort(m.Addr, strconv.Itoa(m.Port))}, true)
				p.log.Debug("joining a member that has called", "node", node, "err", err)
				wait.For(ctx, firstWait)
			}
		}
	}
}

// tellReturn is how often a session tells the others that this host is there.
const tellReturn = 3

// tellOfReturn tells all members that this host is there. One of them may hear of its former departure only
// after its return, from another that had not noticed the return yet. It would take this host for one that
// leaves, for ever: Serf does not correct that.
//
// It does so through one member, whose name it returns, and prefers one that is not in told. A member that has
// restarted does not know that the others hold this host for failed, and they do until this host hears that and objects.
func (p *Pool) tellOfReturn(s *serf.Serf, told []string) string {
	members := s.Members()
	slices.SortStableFunc(members, func(a, b serf.Member) int {
		return cmp.Compare(slices.Index(told, a.Name), slices.Index(told, b.Name))
	})
	for _, m := range members {
		if m.Name != p.cfg.Node && m.Status == serf.StatusAlive {
			if _, err := s.Join([]string{addrPort(&m).String()}, true); err == nil {
				return m.Name
			}
		}
	}
	return ""
}

// joinRound tries addresses at which there should be members that this host does not see. It
// reports whether this host is still alone.
func (p *Pool) joinRound(ctx context.Context, s *serf.Serf) (alone bool) {
	var found []string
	if p.cfg.Join != nil {
		jctx, cancel := context.WithTimeout(ctx, joinTimeout)
		found = p.cfg.Join(jctx)
		cancel()
	}
	p.mu.Lock()
	left := p.left
	p.mu.Unlock()
	if left {
		return false
	}
	addrs, all := p.candidates(s, found)
	for _, a := range addrs {
		if ctx.Err() != nil {
			return false
		}
		if slices.Contains(p.addrsInPool(s), a) {
			continue // an address before this one led to it
		}
		n, err := s.Join([]string{a}, true)
		p.log.Debug("joining", "addr", a, "reached", n, "err", err)
	}
	alone = true
	for _, m := range s.Members() {
		alone = alone && (m.Name == p.cfg.Node || m.Status != serf.StatusAlive)
	}
	p.mu.Lock()
	p.searched = true
	if all == 0 || !alone {
		p.ready = true
	}
	p.mu.Unlock()
	p.changed() // Serf has no event for some changes
	return alone
}

// addrsInPool returns the addresses that need not be tried: this host's own, and those of members
// that are alive or have left. While another address claims this host's name it returns only its
// own: members that this host sees may not see it.
func (p *Pool) addrsInPool(s *serf.Serf) []string {
	fresh := p.conflicts.recentClaim()
	var at []string
	for _, m := range s.Members() {
		if self := m.Name == p.cfg.Node; self || !fresh && status(m.Status) != Failed {
			at = append(at, addrPort(&m).String())
		}
	}
	return at
}

// candidates returns the addresses to try in this round, the found ones first, and the number of
// all that there are.
func (p *Pool) candidates(s *serf.Serf, found []string) (now []string, all int) {
	have := p.addrsInPool(s)
	wanted := func(a string, in []string) bool { return !slices.Contains(have, a) && !slices.Contains(in, a) }
	if a, ok := p.conflicts.rival(); ok {
		found = append([]string{a}, found...) // the other host should learn of the conflict, too
	}
	for _, a := range found {
		if len(a) <= 300 && wanted(a, now) {
			now = append(now, a)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var old []string
	for _, k := range slices.Backward(p.peers.known) { // newest first
		if a := k.addr.String(); wanted(a, now) {
			old = append(old, a)
		}
	}
	all = len(now) + len(old)
	now = now[:min(len(now), perRound)]
	if room := min(perRound-len(now)/2, len(old)); room > 0 {
		// Take turns with the stored addresses: some of them in every round.
		p.nextPeer %= len(old)
		old = append(old[p.nextPeer:], old[:p.nextPeer]...)
		now = append(now, old[:room]...)
		p.nextPeer += room
	}
	return now, all
}
