package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/util/wait"
)

// Config holds the settings of a [Quorum].
type Config struct {
	Node      string // name of this node, which is both its raft ID and its address
	Cluster   string // ID of the cluster
	Dir       string // directory of this package alone; "" = keep the state in memory, for tests
	Bootstrap bool   // this is the first node of a new cluster; ignored if there is a state already
	Voter     bool   // this node may vote; Bootstrap needs it
	// Now returns the time of day that entries get; nil = that of this host.
	Now func() time.Time
	// Unproven makes raft wait for [Quorum.Prove], which confirms that the store is not outdated; see watermark.go.
	Unproven bool
	Stream   raft.StreamLayer // Dial gets a node's name; Open takes it over and closes it in any case
	TTL      time.Duration    // lease TTL, 3 s to 60 s; 0 = DefaultTTL
	// Guard is called before a command or, with the zero Command, a change of the servers goes to raft. done is called
	// once the outcome is known. nil = nothing guards them.
	Guard func(ctx context.Context, c Command) (done func(), err error)
	Log   *slog.Logger

	// For tests and measurements.
	times   timings
	applied func() // called in raft's goroutine after each applied command
}

// Errors that callers distinguish.
var (
	// ErrNotLeader is wrapped by the errors of all that only the arbiter can do; see NotLeader for
	// the arbiter's name.
	ErrNotLeader = errors.New("this node is not the arbiter")
	// ErrClosed means that the quorum was stopped.
	ErrClosed = errors.New("the quorum is closed")
	// ErrNotTaken means that raft did not take a request into its log: nothing was changed, and
	// nothing will be.
	ErrNotTaken = errors.New("nothing was changed")
)

// NotLeader names the arbiter, as far as this node knows it. It matches ErrNotLeader.
type NotLeader struct{ Leader string } // "" = unknown

// Error returns the message, with the arbiter's name if it is known.
func (e *NotLeader) Error() string {
	if e.Leader == "" {
		return ErrNotLeader.Error() + ", and knows none: is a majority of the voters up?"
	}
	return ErrNotLeader.Error() + ", " + e.Leader + " is"
}

// Is reports true for ErrNotLeader.
func (e *NotLeader) Is(target error) bool { return target == ErrNotLeader }

// Server is one server of the Raft configuration.
type Server struct {
	Node  string `json:"node"`
	Voter bool   `json:"voter"`
}

// Quorum is this node's raft server. Between Open and the end of Run or Close its methods may
// be called from any goroutine.
type Quorum struct {
	cfg          Config
	times        timings
	log          *slog.Logger
	raft         *raft.Raft
	fsm          *fsm
	store        *store
	transport    *transport
	restrictions restrictions
	changes      chan struct{}
	events       chan raft.Observation
	fatal        chan error // receives the error with which Run is to end, see fail

	promptness promptness

	lastCommandAtStart uint64        // see store.lastCommand and CaughtUp
	readyTerm          atomic.Uint64 // the raft term in which this node leads and has applied its barrier

	mu              sync.Mutex
	closed          bool
	failedTransfers map[string]time.Time // last failed transfer to each node
	lostAt          time.Time            // since when no arbiter is known; zero if one is, or none ever was
	regainedAt      time.Time            // see ArbiterRegainedAt
	running         sync.WaitGroup
	closeOnce       sync.Once
	closing         chan struct{}
	closeErr        error
}

// Open starts this node's raft server with the state in cfg.Dir. It refuses a directory that is damaged, belongs to
// another node, or is in use; the error names the remedy. The caller must call Run or Close.
func Open(cfg Config) (*Quorum, error) {
	if cfg.Stream == nil {
		return nil, errors.New("starting the quorum: no stream layer")
	}
	q, err := open(cfg)
	if err != nil {
		_ = cfg.Stream.Close()
		return nil, fmt.Errorf("starting the quorum of %s: %w", cfg.Node, err)
	}
	return q, nil
}

// open is [Open] without the cleanup after an error: it validates cfg, and creates and starts the Quorum.
func open(cfg Config) (*Quorum, error) {
	if err := errors.Join(checkName("node", cfg.Node), checkName("cluster", cfg.Cluster)); err != nil {
		return nil, err
	}
	if cfg.Bootstrap && !cfg.Voter {
		return nil, fmt.Errorf("it cannot found the cluster %s without a vote: set voter: true", cfg.Cluster)
	}
	times := cfg.times
	if times == (timings{}) {
		var err error
		if times, err = timingsFor(cfg.TTL); err != nil {
			return nil, err
		}
	}
	q := &Quorum{
		cfg: cfg, times: times, log: cfg.Log,
		changes: make(chan struct{}, 1),
		events:  make(chan raft.Observation, 64),
		fatal:   make(chan error, 1),
		closing: make(chan struct{}),
	}
	q.fsm = newFSM(cfg.Cluster, func() {
		q.notify()
		if cfg.applied != nil {
			cfg.applied()
		}
	})
	if err := q.start(); err != nil {
		return nil, err
	}
	return q, nil
}

// start opens the store and the transport, and starts raft.
func (q *Quorum) start() (err error) {
	raftLog := newLogger(q.log)
	q.store = memoryStore()
	if q.cfg.Dir != "" {
		if q.store, err = openStore(q.cfg.Dir, q.cfg.Node, q.cfg.Cluster, q.fail, raftLog); err != nil {
			return err
		}
		q.store.awaitDisk(q.log, q.closing)
		suspension, err := readSuspension(q.cfg.Dir)
		if err != nil {
			return errors.Join(err, q.store.Close())
		}
		q.restrictions.suspended.Store(suspension)
	}
	q.restrictions.unproven.Store(q.cfg.Unproven)
	q.transport = newTransport(q.cfg.Node, q.cfg.Stream, q.times, &q.restrictions, raftLog)
	defer func() {
		if err != nil {
			_ = q.transport.Close()
			_ = q.store.Close()
		}
	}()
	conf := q.times.config(q.cfg.Node)
	conf.Logger = raftLog
	s := q.store
	if q.cfg.Bootstrap && !q.Suspended() {
		hasState, err := raft.HasExistingState(s.logs, s.stable, s.snaps)
		if err != nil {
			return err
		}
		if !hasState {
			first := raft.Configuration{Servers: []raft.Server{q.voterEntry(q.cfg.Node)}}
			if err := raft.BootstrapCluster(conf, s.logs, s.stable, s.snaps, q.transport, first); err != nil {
				return fmt.Errorf("beginning the cluster %s on %s: %w", q.cfg.Cluster, q.cfg.Node, err)
			}
		}
	}
	if q.lastCommandAtStart, err = s.lastCommand(); err != nil {
		return err
	}
	if q.raft, err = raft.NewRaft(conf, q.fsm, s.logs, s.stable, s.snaps, q.transport); err != nil {
		return errors.Join(err, q.fsm.haltReason())
	}
	q.transport.raft.Store(q.raft)
	q.raft.RegisterObserver(raft.NewObserver(q.events, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.RaftState, raft.LeaderObservation, raft.PeerObservation:
			return true
		}
		return false
	}))
	return nil
}

// voterEntry returns the entry of a voter in raft's configuration.
func (q *Quorum) voterEntry(node string) raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(node), Address: raft.ServerAddress(node)}
}

// fail makes Run end with err.
func (q *Quorum) fail(err error) {
	select {
	case q.fatal <- err:
	default:
	}
}

// notify signals on Changes.
func (q *Quorum) notify() {
	wait.Wake(q.changes)
}

// spawn runs f in a goroutine that Close waits for. If Close was called already, it does nothing and returns false.
func (q *Quorum) spawn(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.running.Go(f)
	return true
}

// State returns the agreed state, as far as this node knows it. On a follower it may be outdated;
// on the arbiter it is complete as soon as IsLeader is true.
func (q *Quorum) State() State { return *q.fsm.state.Load() }

// Changes receives a value after the state, the arbiter or the servers have changed; one value may
// stand for several changes. It is never closed.
func (q *Quorum) Changes() <-chan struct{} { return q.changes }

// Leader returns the arbiter as far as this node knows it, "" if it knows none.
func (q *Quorum) Leader() string {
	_, id := q.raft.LeaderWithID()
	if q.restrictions.diskFailed.Load() && (string(id) == q.cfg.Node || time.Since(q.raft.LastContact()) >= q.times.detection) {
		return "" // raft's loop may be waiting for the disk, and then forgets no leader
	}
	return string(id)
}

// IsLeader reports whether this node is the arbiter and knows all that was agreed on before its
// election. It may have been replaced without knowing it: a caller that must be sure uses Confirm.
func (q *Quorum) IsLeader() bool { return q.leadsIn(q.raft.CurrentTerm()) }

// RaftTerm returns raft's own term on this node, not the mastership term. raft stores it on the
// disk before it votes in it, and it never goes back.
func (q *Quorum) RaftTerm() uint64 { return q.raft.CurrentTerm() }

// Servers returns the newest raft configuration that this node knows, sorted by name.
func (q *Quorum) Servers() ([]Server, error) {
	f := q.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("reading the list of voters: %w", err)
	}
	servers := f.Configuration().Servers
	out := slices.Grow([]Server(nil), len(servers))
	for _, s := range servers {
		out = append(out, Server{Node: string(s.ID), Voter: s.Suffrage == raft.Voter})
	}
	slices.SortFunc(out, func(a, b Server) int { return strings.Compare(a.Node, b.Node) })
	return out, nil
}

// notLeader returns the error of a node that is not the arbiter.
func (q *Quorum) notLeader() error {
	leader := q.Leader()
	if leader == q.cfg.Node {
		leader = "" // this node was elected and is not ready yet, or it is stepping down
	}
	return &NotLeader{Leader: leader}
}

// submit gives raft an entry by calling enqueue, once [Config.Guard] has let c pass, and waits like [Quorum.wait].
func (q *Quorum) submit(ctx context.Context, what string, c Command, enqueue func() raft.Future) error {
	if q.cfg.Guard == nil {
		return q.wait(ctx, what, enqueue(), func() {})
	}
	done, err := q.cfg.Guard(ctx, c)
	if err != nil {
		return fmt.Errorf("%s: %w: %w", what, ErrNotTaken, err)
	}
	return q.wait(ctx, what, enqueue(), done)
}

// wait waits for a future of raft, and explains its error; what describes the operation. If ctx ends first, the outcome
// is unknown. ended is called once raft has answered, which may be later.
func (q *Quorum) wait(ctx context.Context, what string, f raft.Future, ended func()) error {
	done := make(chan error, 1)
	if !q.spawn(func() { defer ended(); done <- q.awaitFuture(f) }) {
		return fmt.Errorf("%s: %w", what, ErrClosed)
	}
	select {
	case err := <-done:
		switch {
		case err == nil:
			return nil
		case errors.Is(err, raft.ErrNotLeader):
			return fmt.Errorf("%s: %w", what, q.notLeader())
		case errors.Is(err, raft.ErrLeadershipLost):
			return fmt.Errorf("%s: the arbiter changed meanwhile, look whether it was done: %w", what, err)
		case errors.Is(err, raft.ErrLeadershipTransferInProgress):
			return fmt.Errorf("%s: the arbiter is just changing, and %w: try again in some seconds (%w)", what, ErrNotTaken, err)
		case errors.Is(err, raft.ErrEnqueueTimeout):
			return fmt.Errorf("%s: the arbiter had no time for it, and %w: is its disk very slow? (%w)", what, ErrNotTaken, err)
		}
		return fmt.Errorf("%s: %w", what, err)
	case <-ctx.Done():
		return fmt.Errorf("%s: no majority of the voters agreed in time, it may still be done: %w", what, context.Cause(ctx))
	}
}

// enqueueTimeout returns how long raft may take to accept a request into its queue. That time ends before ctx does, so
// that the caller still learns that nothing was changed.
func (q *Quorum) enqueueTimeout(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Until(deadline)*3/4, time.Millisecond)
	}
	return q.times.rpc
}

// Apply makes the voters agree on c. It works only on the arbiter (ErrNotLeader). A *Refused means
// that the state does not permit c; like ErrNotTaken it means that nothing was changed. After any
// other error the outcome is unknown.
func (q *Quorum) Apply(ctx context.Context, c Command) error {
	what := fmt.Sprintf("agreeing on %s", c.Op)
	if !q.IsLeader() {
		return fmt.Errorf("%s: %w", what, q.notLeader())
	}
	c.At = time.Now().UTC().Round(0)
	if q.cfg.Now != nil {
		c.At = q.cfg.Now().UTC()
	}
	raw, err := c.encode()
	if err != nil {
		return err
	}
	var f raft.ApplyFuture
	err = q.submit(ctx, what, c, func() raft.Future {
		f = q.raft.Apply(raw, q.enqueueTimeout(ctx))
		return f
	})
	if err != nil {
		return err
	}
	if err, ok := f.Response().(error); ok && err != nil {
		return err
	}
	q.announceCommit()
	return nil
}

// announceCommit makes the followers learn at once what is committed. raft itself would tell them
// with the next entry or after CommitTimeout, which is long here to avoid wake-ups.
func (q *Quorum) announceCommit() { q.spawn(func() { q.raft.Barrier(q.times.rpc) }) }

// AddNonvoter adds node to the servers that get the state without a vote.
func (q *Quorum) AddNonvoter(ctx context.Context, node string) error {
	return q.changeServers(ctx, "adding "+node, node, func(s raft.Server, t time.Duration) raft.Future {
		return q.raft.AddNonvoter(s.ID, s.Address, 0, t)
	})
}

// AddVoter gives node a vote, whether or not it was a server before.
func (q *Quorum) AddVoter(ctx context.Context, node string) error {
	return q.changeServers(ctx, "giving a vote to "+node, node, func(s raft.Server, t time.Duration) raft.Future {
		return q.raft.AddVoter(s.ID, s.Address, 0, t)
	})
}

// Demote takes node's vote away; it continues to get the state.
func (q *Quorum) Demote(ctx context.Context, node string) error {
	err := q.changeServers(ctx, "taking the vote of "+node, node, func(s raft.Server, t time.Duration) raft.Future {
		return q.raft.DemoteVoter(s.ID, 0, t)
	})
	if err == nil && node == q.cfg.Node {
		q.hurryElection()
	}
	return err
}

// Remove removes node from the servers.
func (q *Quorum) Remove(ctx context.Context, node string) error {
	return q.changeServers(ctx, "removing "+node, node, func(s raft.Server, t time.Duration) raft.Future {
		return q.raft.RemoveServer(s.ID, 0, t)
	})
}

// Do carries out one step of a Plan.
func (q *Quorum) Do(ctx context.Context, s Step) error {
	switch s.Do {
	case AddNonvoter:
		return q.AddNonvoter(ctx, s.Node)
	case AddVoter:
		return q.AddVoter(ctx, s.Node)
	case Remove:
		return q.Remove(ctx, s.Node)
	case Demote:
		return q.Demote(ctx, s.Node)
	}
	return fmt.Errorf("unknown step %q for %s", s.Do, s.Node)
}

// changeServers has raft change its configuration for node, by calling submit, and waits until the change is committed.
// It works only on the arbiter.
func (q *Quorum) changeServers(ctx context.Context, what, node string, submit func(raft.Server, time.Duration) raft.Future) error {
	if err := checkName("node", node); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if !q.IsLeader() {
		return fmt.Errorf("%s: %w", what, q.notLeader())
	}
	if err := q.submit(ctx, what, Command{}, func() raft.Future { return submit(q.voterEntry(node), q.enqueueTimeout(ctx)) }); err != nil {
		return err
	}
	q.log.Info("servers changed", "what", what, "node", node)
	q.announceCommit()
	q.notify()
	return nil
}
