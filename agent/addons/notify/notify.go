// Package notify tells the owner of each failover, and when a problem of the status begins and ends.
//
// Each server, and each member that votes or is about to, stores the book of targets and the ledger of what was sent. One of them, the sender, polls
// the status and delivers. Nothing goes through raft: that needs a quorum, and a voter halts at a command that
// it does not know. Package alert makes the decisions, and package target speaks the protocols.
//
//	book.go, store.go  the targets, and this host's files
//	members.go         the gossip tag, and when this host is the sender
//	sync.go            the exchange of books and ledgers
//	sender.go          polling, delivery and hooks
//	dial.go            the way out of a host that is fenced
//	orders.go          add, test, remove and list
package notify

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/addons/notify/target"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/agent/util/wait"
)

// Paths of the calls between members.
const (
	PathSync  = "/v1/notify/sync"
	PathRelay = "/v1/notify/relay"
	PathHook  = "/v1/notify/hook"
	PathList  = "/v1/notify/list"
)

// Manager does this agent's part in notifications.
type Manager struct {
	cluster *cluster.Directory
	node    string
	hooks   *hooks.Runner // nil = no hook may run
	status  *status.Reporter
	client  target.Client
	dialer  *dialer

	bookFile, ledgerFile file
	changed              chan struct{} // wakes coordinate
	unsaved              chan struct{} // wakes persist

	mu      sync.Mutex
	state   state
	watcher alert.Watcher
}

// state is replaced field by field and never changed in place, so a snapshot needs no lock.
type state struct {
	book       book
	recipients []recipient
	ledger     alert.Ledger
	storeErr   error

	inUse         bool // the cluster has a target or a hook
	standsBack    bool // this host's disk has failed, so its view of the cluster ages, and another host can send
	sends         bool
	connected     bool              // see [alert.Watcher.Connected]
	failures      map[string]string // of this sender, by target
	failedTests   map[string]string // from this host, by target
	senderVersion alert.Version     // of the sender's ledger, as last heard
}

// New makes a Manager with what this host has stored.
func New(c *cluster.Directory, h *hooks.Runner, s *status.Reporter) *Manager {
	m := &Manager{
		cluster:    c,
		node:       c.Config.Node,
		hooks:      h,
		status:     s,
		client:     target.Client{Dial: c.Dial, Now: c.Now, Roots: new(target.Roots)},
		dialer:     newDialer(),
		bookFile:   file{path: filepath.Join(c.Config.DataDir, bookFile), cluster: c.Identity.ClusterID()},
		ledgerFile: file{path: filepath.Join(c.Config.DataDir, ledgerFile), cluster: c.Identity.ClusterID()},
		changed:    make(chan struct{}, 1),
		unsaved:    make(chan struct{}, 1),
	}
	if !c.Simulated {
		m.client.Dial = m.dialer.dial
	}
	if c.Identity.Guest() {
		return m
	}
	targets, err := m.bookFile.load()
	m.state.storeErr = err
	m.state.addRecords(targets.Book)
	sent, err := m.ledgerFile.load()
	if err != nil {
		c.Log.Warn("open problems may be reported again", "err", err)
	}
	m.state.ledger = sent.Ledger
	m.state.senderVersion = sent.Ledger.Version
	m.state.inUse = len(m.state.recipients) > 0
	m.publishTag()
	return m
}

// Register mounts the calls of members, and the list for operators.
func (m *Manager) Register(mux *rpc.Mux) {
	mux.Questions = append(mux.Questions, server.Answer(api.PathNotifications, m.List))
	rpc.Handle(mux, PathSync, rpc.Members, m.handleSync)
	rpc.Handle(mux, PathRelay, rpc.Members, m.handleRelay)
	rpc.Handle(mux, PathHook, rpc.Members, m.handleHook)
	rpc.Handle(mux, PathList, rpc.MemberToServer, m.handleList)
}

// Run works until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { m.saveOnChange(ctx) })
	wg.Go(func() { m.dialer.run(ctx) })
	m.runElection(ctx)
	wg.Wait()
	return nil
}

// gossipTime is four rounds of gossip, which acknowledges nothing.
const gossipTime = 2 * time.Second

// Resign stops sending after this agent has announced its absence, and gives gossip the time to spread that. It returns at
// once if nobody watches.
func (m *Manager) Resign(ctx context.Context) {
	if !m.snapshot().inUse {
		return
	}
	wait.Wake(m.changed)
	wait.For(ctx, gossipTime)
}

// Problems reports the targets that this host cannot reach or store.
func (m *Manager) Problems() []api.Problem {
	s := m.snapshot()
	var problems []api.Problem
	for _, r := range s.recipients {
		if why := s.failures[r.id]; why != "" {
			problems = append(problems, api.Problem{Severity: api.Warning, Code: api.CodeNotifyFailed, Values: api.Values{Node: m.node, Name: r.id},
				What: m.node + " cannot deliver to the notification target " + r.String(), Why: why,
				Do: "relevo keeps trying; `sudo relevo notify test " + r.id + "` shows the server's response, and `sudo relevo notify remove " + r.id + "` removes the target"})
		}
	}
	if s.storeErr != nil {
		problems = append(problems, api.Problem{Severity: api.Warning, Code: api.CodeNotifyUnstored, Values: api.Values{Node: m.node},
			What: "the notification targets are not stored on " + m.node, Why: s.storeErr.Error(),
			Do: "`relevo health` shows whether its disk is full or read-only; if `relevo notify list` lacks a target, add it again"})
	}
	return problems
}

func (m *Manager) snapshot() state {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

// update changes the state, and has the change gossiped and stored.
func (m *Manager) update(change func(*state)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.state
	change(&m.state)
	m.publishTag()
	newBook := !slices.Equal(before.book, m.state.book)
	if newBook || !before.ledger.Version.Covers(m.state.ledger.Version) {
		wait.Wake(m.unsaved)
	}
	if newBook {
		wait.Wake(m.changed)
	}
}

// addRecords reports whether the book has changed.
func (s *state) addRecords(records book) bool {
	merged := s.book.merge(records)
	if slices.Equal(merged, s.book) {
		return false
	}
	s.book = merged
	s.recipients = merged.recipients()
	return true
}

func (s state) recipient(id string) (recipient, bool) {
	i := slices.IndexFunc(s.recipients, func(r recipient) bool { return r.id == id })
	if i < 0 {
		return recipient{}, false
	}
	return s.recipients[i], true
}
