package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/addons/notify/target"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/util/wait"
)

const heartbeatInterval = time.Minute

var retryBackoff = wait.Backoff{First: 5 * time.Second, Longest: 2 * time.Minute}

// startSender makes this host the sender until stop is called.
func (m *Manager) startSender(ctx context.Context) (stop func()) {
	m.cluster.Log.Info("this host sends the notifications")
	m.update(func(s *state) {
		s.sends = true
		m.watcher.Restart()
	})
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { m.pollStatus(ctx) })
	return func() {
		cancel()
		wg.Wait()
		m.update(func(s *state) {
			s.sends = false
			s.connected = false
			s.failures = nil
		})
	}
}

// pollStatus is the loop of the sender. Each target has its own goroutine, so one that hangs delays no other.
func (m *Manager) pollStatus(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	m.syncAll(ctx, m.peers(takesPart))
	workers := map[string]chan struct{}{}
	for {
		n, interval := m.observe(ctx)
		for _, r := range m.snapshot().recipients {
			if workers[r.id] == nil {
				wake := make(chan struct{}, 1)
				workers[r.id] = wake
				wg.Go(func() { m.runTargetWorker(ctx, r.id, wake) })
			} else if n != nil && r.Kind != target.Heartbeat {
				wait.Wake(workers[r.id])
			}
		}
		if n != nil {
			m.cluster.Log.Info("notification", "id", n.ID, "title", n.Title)
			m.hooks.Post(m.hookEvent(*n))
			for _, p := range m.members() {
				if p.hooks && !p.Lost && p.Node != m.node {
					wg.Go(func() { m.postToHooks(ctx, p.Node, *n) })
				}
			}
		}
		if !wait.For(ctx, interval) {
			return
		}
	}
}

// observe returns the notification that it has queued, if any, and the time until the next observation.
func (m *Manager) observe(ctx context.Context) (n *api.Notification, interval time.Duration) {
	status, jobRuns := m.status.Attributed(ctx)
	o := alert.Observation{Status: status, Job: jobRuns, Members: toAlertMembers(m.members()), Now: m.cluster.Clock(), At: m.cluster.Now().Local()}
	if status.Quorum.HaveQuorum && m.snapshot().ledger.NeedsHistory(status.Term) {
		o.History, _ = m.status.History(ctx) // the next observation asks again
	}
	if ctx.Err() != nil { // then all members seem unreachable
		return nil, 0
	}
	m.update(func(s *state) {
		var ids []string
		for _, r := range s.recipients {
			if _, tried := s.failures[r.id]; !tried {
				o.Untried = append(o.Untried, r.id)
			}
			if r.Kind != target.Heartbeat {
				ids = append(ids, r.id)
			}
			if r.Kind == target.Webhook {
				o.Webhooks = append(o.Webhooks, r.id)
			}
		}
		s.ledger, n = m.watcher.Observe(s.ledger, o, ids)
		s.connected = m.watcher.Connected()
		interval = m.watcher.Interval()
	})
	return n, interval
}

func (m *Manager) runTargetWorker(ctx context.Context, id string, wake <-chan struct{}) {
	failures := 0
	var heldSince time.Time // of the first message in the queue; zero = it is not held
	for ctx.Err() == nil {
		s := m.snapshot()
		r, ok := s.recipient(id)
		if !ok {
			return
		}
		pause := heartbeatInterval // a merged ledger can bring messages without a wake-up
		var err error
		switch pending := s.ledger.Pending(id); {
		case r.Kind == target.Heartbeat:
			err = m.deliver(ctx, r, api.Notification{}, failures, false)
		case len(pending) > 0 && m.isInDoubt(pending[0]):
			err = errHeld
		case len(pending) > 0:
			pause = 0
			// A host that answers, and stays lost for gossip, is behind a firewall. Then the alarm is true after all.
			mayHaveReturned := heldSince.IsZero() || time.Since(heldSince) < alert.RejoinTime
			err = m.deliver(ctx, r, pending[0], failures, mayHaveReturned)
			if err == nil {
				m.update(func(s *state) {
					s.ledger = s.ledger.Delivered(m.node, id, pending[0].ID)
					s.failedTests = withEntry(s.failedTests, id, "")
				})
				m.updateSuccessor(ctx)
			}
		}
		if !errors.Is(err, errHeld) {
			heldSince = time.Time{}
		}
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, errHeld):
			heldSince = cmp.Or(heldSince, time.Now())
			pause = checkInterval
		case err == nil:
			failures = 0
			m.setFailure(r, "")
		default:
			failures++
			m.setFailure(r, err.Error())
			pause = retryBackoff.After(failures)
		}
		wait.ForOr(ctx, pause, wake)
	}
}

var errHeld = errors.New("the message may no longer be true")

func (m *Manager) isInDoubt(n api.Notification) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.watcher.Doubts(n)
}

// isOutdated reports whether n must not leave now: the majority has a sender of its own, the ledger no longer has n as it
// is, or the hosts that it calls lost answer. A host that was cut off reaches its targets again before gossip finds the
// others, and before it learns that they have removed it.
func (m *Manager) isOutdated(ctx context.Context, r recipient, n api.Notification, mayHaveReturned bool) bool {
	others := m.peers(func(p member) bool { return p.Eligible || p.Unheard })
	answers := m.syncAll(ctx, others)
	s := m.snapshot()
	for _, resp := range answers {
		if resp.Connected && !s.connected {
			return true
		}
	}
	answering := slices.Collect(maps.Keys(answers))
	if _, refused := m.cluster.Port.Refusing(); refused { // It is not always known by whom.
		answering = others
	}
	return mayHaveReturned && alert.Contradicts(n, answering) ||
		!slices.ContainsFunc(s.ledger.Pending(r.id), func(p api.Notification) bool { return p.ID == n.ID && p.Message == n.Message })
}

// updateSuccessor has the next sender fetch the ledger now. Gossip takes seconds, in which a power cut would
// duplicate a message.
func (m *Manager) updateSuccessor(ctx context.Context) {
	others := slices.DeleteFunc(toAlertMembers(m.members()), func(p alert.Member) bool { return p.Node == m.node })
	if next := alert.Elect(others); next != "" {
		_, _ = m.sync(ctx, next) // gossip is the fallback
	}
}

// deliver tries from this host and then from one other, a different one each time: the fault may be this host's own
// route, resolver or CA certificates.
func (m *Manager) deliver(ctx context.Context, r recipient, n api.Notification, attempt int, mayHaveReturned bool) error {
	var err error
	hasWaited := m.cluster.Now().Sub(n.At) >= checkInterval
	if r.Kind == target.Heartbeat || !hasWaited && m.snapshot().connected {
		err = m.client.Send(ctx, r.Target, n)
	} else {
		err = m.sendUnlessOutdated(ctx, r, n, mayHaveReturned)
	}
	if err == nil || errors.Is(err, errHeld) || ctx.Err() != nil {
		return err
	}
	if others := m.peers(takesPart); len(others) > 0 {
		ctx, cancel := context.WithTimeout(ctx, target.Timeout+checkInterval)
		defer cancel()
		if m.cluster.Port.PostJSON(ctx, others[attempt%len(others)], PathRelay, relayRequest{r.id, n}, nil) == nil {
			return nil
		}
	}
	return err
}

// sendUnlessOutdated asks the others once the target has accepted the connection. An earlier question could fail
// just before the cable returns.
func (m *Manager) sendUnlessOutdated(ctx context.Context, r recipient, n api.Notification, mayHaveReturned bool) error {
	var held atomic.Bool
	client := m.client
	client.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := m.client.Dial(ctx, network, addr)
		if err == nil && m.isOutdated(ctx, r, n, mayHaveReturned) {
			held.Store(true)
			conn.Close()
			return nil, errHeld
		}
		return conn, err
	}
	err := client.Send(ctx, r.Target, n)
	// Another member must not relay it either. Without one the attempt has simply failed: to count it as held would use
	// up the time for which a message is held once it can leave.
	mayBeRelayed := err != nil && len(m.peers(takesPart)) > 0
	if held.Load() || mayBeRelayed && m.isOutdated(ctx, r, n, mayHaveReturned) {
		return errHeld
	}
	return err
}

// setFailure notes why a target fails; "" = it does not.
func (m *Manager) setFailure(r recipient, why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if why != "" && m.state.failures[r.id] == "" {
		m.cluster.Log.Warn("cannot deliver to a notification target", "target", r.String(), "err", why)
	}
	m.state.failures = withEntry(m.state.failures, r.id, why)
}

// withEntry returns a changed copy, since snapshots share the map.
func withEntry(old map[string]string, key, value string) map[string]string {
	changed := map[string]string{}
	maps.Copy(changed, old)
	changed[key] = value
	return changed
}

type relayRequest struct {
	Target       string           `json:"target"`
	Notification api.Notification `json:"notification"`
}

func (m *Manager) handleRelay(ctx context.Context, from string, req relayRequest) (cluster.Empty, error) {
	if err := m.requireSender(ctx, from); err != nil {
		return cluster.Empty{}, err
	}
	r, ok := m.snapshot().recipient(req.Target)
	if !ok {
		return cluster.Empty{}, fmt.Errorf("%s does not have the notification target %.20q", m.node, req.Target)
	}
	return cluster.Empty{}, m.client.Send(ctx, r.Target, req.Notification)
}

// postToHooks makes one attempt, as for every event of hooks.
func (m *Manager) postToHooks(ctx context.Context, node string, n api.Notification) {
	if err := m.cluster.Ask(ctx, node, PathHook, n, nil); err != nil {
		m.cluster.Log.Warn("cannot pass a notification to the hooks of a member", "node", node, "err", err)
	}
}

func (m *Manager) handleHook(ctx context.Context, from string, n api.Notification) (cluster.Empty, error) {
	if err := m.cluster.RequireEnrolled(ctx, from); err != nil {
		return cluster.Empty{}, err
	}
	n.Sender = from
	m.hooks.Post(m.hookEvent(n))
	return cluster.Empty{}, nil
}

func (m *Manager) hookEvent(n api.Notification) hooks.Event {
	e := hooks.Event{Event: hooks.ProblemEvent, At: n.At, Subject: n.Title, Status: string(n.State), Severity: string(n.Severity), Message: n.Message,
		Term: m.cluster.Term.Load(), Notification: &n}
	if len(n.Problems) > 0 {
		first := n.Problems[0]
		e.Node = cmp.Or(first.Host, first.Values.Node)
		e.Reason = string(first.Code)
		e.Advice = first.Do
	} else if len(n.Failovers) > 0 {
		e.Node = n.Failovers[len(n.Failovers)-1].Failed
	}
	return e
}
