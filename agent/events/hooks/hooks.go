// Package hooks runs an administrator's own programs when a condition, a role or a member
// changes.
//
// The agent passes events to [Runner.Post]. The runner reads the directory of hooks and calls its
// [Program] for each hook and event. A hook gets the facts as environment variables and as JSON
// on its standard input. Results come back as [Runner.Problems] and [Runner.Runs].
//
// A hook can hang, fail or write without end, and must not delay anything. So each hook handles
// one event at a time, with a time limit and a bounded queue. Hooks run as root, so only files
// that nobody but root could have written are run.
package hooks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sort"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// DefaultDir is the directory for hooks.
const DefaultDir = "/etc/relevo/hooks.d"

// DefaultLimit is how long a hook may run for one event.
const DefaultLimit = 30 * time.Second

// Kinds of events.
const (
	Condition = "condition" // a health condition of a host began or ended
	Role      = "role"      // a host became the master, or stopped being it
	Member    = "member"    // a host joined, was lost, or left
	Services  = "services"  // a service came, went or moved, in this domain or in another
	Backup    = "backup"    // this host has written a backup, or failed to

	ProblemEvent = "problem" // a problem of the status began, flaps or ended
)

// Event describes what happened. Hooks rely on its JSON.
type Event struct {
	Event   string    `json:"event"`
	At      time.Time `json:"at"`
	Cluster string    `json:"cluster"`
	Host    string    `json:"host"` // the host on which the hook runs
	Node    string    `json:"node"` // the host that the event is about
	Subject string    `json:"subject"`

	Condition string `json:"condition,omitempty"` // UnderVoltage, …
	// Status is true or false for a condition, and alive, failed or left for a member, and ok or failed for a backup.
	Status  string `json:"status,omitempty"`
	Reason  string `json:"reason,omitempty"` // one word
	Message string `json:"message,omitempty"`
	Advice  string `json:"advice,omitempty"`

	// Severity and Notification belong to a problem, whose Status is began, flapping or ended.
	Severity     string            `json:"severity,omitempty"`
	Notification *api.Notification `json:"notification,omitempty"`

	File string `json:"file,omitempty"` // of a backup

	Role string `json:"role,omitempty"` // master, standby, voter, member, guest
	Was  string `json:"was,omitempty"`  // role or status before the event
	Term uint64 `json:"term,omitempty"` // of the mastership, as Host knows it

	// Skipped counts the events before this one that the hook did not get because it was too
	// slow.
	Skipped int `json:"skipped"`
}

// env returns the event as environment variables. Its texts come from other hosts, so line ends
// and zero bytes are replaced.
func (e Event) env() []string {
	env := []string{"PATH=" + searchPath, "LANG=C.UTF-8"}
	for _, v := range [][2]string{
		{"EVENT", e.Event}, {"TIME", e.At.UTC().Format(time.RFC3339)}, {"CLUSTER", e.Cluster}, {"HOST", e.Host}, {"NODE", e.Node}, {"SUBJECT", e.Subject},
		{"CONDITION", e.Condition}, {"STATUS", e.Status}, {"REASON", e.Reason}, {"MESSAGE", e.Message}, {"ADVICE", e.Advice}, {"FILE", e.File},
		{"SEVERITY", e.Severity}, {"ROLE", e.Role}, {"WAS", e.Was}, {"TERM", strconv.FormatUint(e.Term, 10)}, {"SKIPPED", strconv.Itoa(e.Skipped)},
	} {
		env = append(env, "RELEVO_"+v[0]+"="+sanitize.Line(v[1], maxText))
	}
	return env
}

// maxText limits one text in the environment, in bytes.
const maxText = 1000

// key identifies the subject of the event: a newer event replaces an older one with the same
// key.
func (e Event) key() string {
	if e.Notification != nil {
		return e.Notification.ID
	}
	return e.Event + "\x00" + e.Node + "\x00" + e.Condition
}

// Program runs a hook until it ends, and returns an error if it failed. After limit it kills
// everything that the hook started. It returns early when ctx ends.
type Program func(ctx context.Context, path string, env []string, stdin []byte, limit time.Duration) error

// Config configures a [Runner].
type Config struct {
	Dir     string // absolute
	Run     Program
	Owner   int // user id that must own the directory and the files
	Cluster string
	Host    string
	Log     *slog.Logger
}

// Limits and timing.
const (
	maxHooks   = 16
	maxEntries = 256 // files in the directory
	maxWaiting = 32  // events for one hook
	rescan     = time.Minute
	// graceTime is how much longer than its limit the end of a run is waited for. systemd does
	// not report it if systemd itself was restarted meanwhile.
	graceTime = 10 * time.Second
)

// Runner runs the hooks. Its methods can be called at any time and from any goroutine.
type Runner struct {
	cfg  Config
	kick chan struct{}

	installed atomic.Bool
	changed   chan struct{}

	mu     sync.Mutex
	posted queue           // events that the hooks have not got yet
	hooks  map[string]hook // by path
	bad    []Problem       // files that may not be run
	runs   map[string]int  // number by result
}

// hook is the state of one file.
type hook struct {
	waiting *queue
	busy    bool
	failed  string // error of the last run; "" = it succeeded
}

// queue holds events. A newer event replaces an older one about the same subject.
type queue struct {
	events  []Event
	skipped int
}

func (q *queue) add(e Event, most int) {
	q.skipped += e.Skipped
	e.Skipped = 0
	if i := slices.IndexFunc(q.events, func(o Event) bool { return o.key() == e.key() }); i >= 0 {
		q.events = slices.Delete(q.events, i, i+1)
		q.skipped++
	}
	q.events = append(q.events, e)
	if n := len(q.events) - most; n > 0 {
		q.events = slices.Delete(q.events, 0, n)
		q.skipped += n
	}
}

func (q *queue) take() (Event, bool) {
	if len(q.events) == 0 {
		return Event{}, false
	}
	e := q.events[0]
	q.events = slices.Delete(q.events, 0, 1)
	e.Skipped, q.skipped = q.skipped, 0
	return e, true
}

// Problem describes a hook that is not run, or that failed.
type Problem struct{ Path, Why, Do string }

// New returns a runner. It runs hooks after [Runner.Run] is called.
func New(cfg Config) *Runner {
	return &Runner{cfg: cfg, kick: make(chan struct{}, 1), changed: make(chan struct{}, 1), hooks: map[string]hook{}, runs: map[string]int{"ok": 0, "failed": 0, "skipped": 0}}
}

// Post passes an event to the hooks and returns at once. On a nil Runner it does nothing.
func (r *Runner) Post(e Event) {
	if r == nil {
		return
	}
	e.Cluster, e.Host = r.cfg.Cluster, r.cfg.Host
	if e.At.IsZero() {
		e.At = time.Now()
	}
	r.mu.Lock()
	r.posted.add(e, 4*maxWaiting)
	r.mu.Unlock()
	wait.Wake(r.kick)
}

// Installed reports whether this host has a hook that may run.
func (r *Runner) Installed() bool { return r != nil && r.installed.Load() }

// Changed returns the channel that wakes its one reader when [Runner.Installed] changes.
func (r *Runner) Changed() <-chan struct{} {
	if r == nil {
		return nil
	}
	return r.changed
}

// Problems returns the present problems by path.
func (r *Runner) Problems() []Problem {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	out := slices.Clone(r.bad)
	for path, h := range r.hooks {
		if h.failed != "" {
			out = append(out, Problem{path, h.failed, "correct it; `journalctl -t relevo-hook` shows its output"})
		}
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Path < out[j].Path })
	return out
}

// Runs counts the runs since the start by result: ok and failed. skipped counts events that
// slow hooks did not get.
func (r *Runner) Runs() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string]int{}
	maps.Copy(out, r.runs)
	return out
}

// Run runs hooks until ctx ends. It does not wait for those that are still running.
func (r *Runner) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	t := time.NewTicker(rescan)
	defer t.Stop()
	for {
		r.scan()
		r.distribute(ctx, g)
		select {
		case <-ctx.Done():
			return g.Wait()
		case <-r.kick:
		case <-t.C:
		}
	}
}

// distribute gives new events to every hook.
func (r *Runner) distribute(ctx context.Context, g *errgroup.Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		e, ok := r.posted.take()
		if !ok {
			return
		}
		for path, h := range r.hooks {
			h.waiting.add(e, maxWaiting)
			if !h.busy {
				h.busy = true
				g.Go(func() error { r.drain(ctx, path); return nil })
			}
			r.hooks[path] = h
		}
	}
}

// drain runs a hook until it has no more events.
func (r *Runner) drain(ctx context.Context, path string) {
	for {
		r.mu.Lock()
		h := r.hooks[path] // scan keeps busy hooks in the map
		e, more := h.waiting.take()
		h.busy = more && ctx.Err() == nil
		r.hooks[path] = h
		r.mu.Unlock()
		if !h.busy {
			return
		}
		stdin, err := json.Marshal(e)
		if err == nil {
			err = r.run(ctx, path, e.env(), append(stdin, '\n'))
		}
		if ctx.Err() != nil {
			return
		}
		r.mu.Lock()
		r.runs["skipped"] += e.Skipped
		h = r.hooks[path]
		h.failed = ""
		if err != nil {
			h.failed = "its last run ended with an error: " + err.Error()
			r.runs["failed"]++
		} else {
			r.runs["ok"]++
		}
		r.hooks[path] = h
		r.mu.Unlock()
		if err != nil {
			r.cfg.Log.Warn("a hook failed", "hook", path, "event", e.Event, "node", e.Node, "err", err)
		}
	}
}

func (r *Runner) run(ctx context.Context, path string, env []string, stdin []byte) error {
	ctx, cancel := context.WithTimeout(ctx, DefaultLimit+graceTime)
	defer cancel()
	err := r.cfg.Run(ctx, path, env, stdin, DefaultLimit)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("systemd did not report its end within %v", DefaultLimit+graceTime)
	}
	return err
}
