// Package check finds out whether services work, so that only those are announced.
//
// The caller gives a [Runner] the checks ([Runner.Set]) and reads the results ([Runner.State]).
// A check is a TCP connection, an HTTP request, an active systemd unit, or a combination. The
// package connects only to the addresses in the checks, and asks its caller about units.
//
// A single failure does not count: a working service is failing after three failures in a row,
// and works again after two successes in a row. The first result counts at once.
package check

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// Spec lists what to check. At least one of TCP, HTTP and Unit is set, and all that are set
// must succeed.
type Spec struct {
	TCP  string // host:port; without host = this host's own address
	HTTP string // URL, without host as above; it must answer with a status below 400
	Unit string // systemd unit that must be active

	Interval, Timeout time.Duration
}

// State is the result of the checks of a service.
type State struct {
	Known bool // it was checked at least once
	OK    bool
	Why   string // set if OK is false
}

// Results in a row that change the state.
const (
	failuresToFail     = 3
	successesToRecover = 2
)

// step returns the state after one more check with the result err. n counts the results in a
// row that contradict s; row is its new value.
func (s State) step(err error, n int) (next State, row int) {
	ok := err == nil
	why := ""
	if !ok {
		why = err.Error()
	}
	switch {
	case !s.Known:
		return State{true, ok, why}, 0
	case ok == s.OK:
		return s, 0 // keep the first reason: a new one would be a change that goes to all members
	case ok && n+1 >= successesToRecover, !ok && n+1 >= failuresToFail:
		return State{true, ok, why}, 0
	}
	return s, n + 1
}

// maxParallel limits the checks that run at a time, to spare the board.
const maxParallel = 8

// Runner checks services, each at its own interval.
type Runner struct {
	// Host returns this host's own address. Checks use it and not loopback, because other hosts
	// cannot reach a service that listens on loopback only.
	Host func() string
	// Unit returns an error if a systemd unit is not active.
	Unit func(ctx context.Context, name string) error

	changes chan struct{} // holds one signal
	slots   chan struct{}
	http    *http.Client

	mu    sync.Mutex
	ctx   context.Context // of Run; nil before it is called
	wg    sync.WaitGroup
	tasks map[string]*task
}

type task struct {
	spec  Spec
	stop  context.CancelFunc
	state State
}

// New returns a runner. Checks begin with [Runner.Run].
func New(host func() string, unit func(ctx context.Context, name string) error) *Runner {
	return &Runner{Host: host, Unit: unit, changes: make(chan struct{}, 1), slots: make(chan struct{}, maxParallel), tasks: map[string]*task{},
		http: &http.Client{
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
			Transport: &http.Transport{
				DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10, DisableCompression: true,
				// The check only asks whether the service answers, and boards have certificates
				// of their own making. Nothing secret is sent, and the answer is discarded.
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
			},
		}}
}

// Set replaces all checks, by keys of the caller's choice. A check that stays the same keeps
// its state.
func (r *Runner) Set(specs map[string]Spec) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, t := range r.tasks {
		if spec, ok := specs[key]; !ok || spec != t.spec {
			if t.stop != nil {
				t.stop()
			}
			delete(r.tasks, key)
		}
	}
	for key, spec := range specs {
		if r.tasks[key] == nil {
			t := &task{spec: spec}
			r.tasks[key] = t
			r.start(t)
		}
	}
}

// start runs a task if Run is active. r.mu is held.
func (r *Runner) start(t *task) {
	if r.ctx == nil || r.ctx.Err() != nil {
		return
	}
	ctx, stop := context.WithCancel(r.ctx)
	t.stop = stop
	r.wg.Go(func() { r.repeat(ctx, t) })
}

// State returns the state of a key.
func (r *Runner) State(key string) State {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.tasks[key]; t != nil {
		return t.state
	}
	return State{}
}

// Changes signals that a state has changed.
func (r *Runner) Changes() <-chan struct{} { return r.changes }

// Run checks services until ctx ends.
func (r *Runner) Run(ctx context.Context) {
	r.mu.Lock()
	r.ctx = ctx
	for _, t := range r.tasks {
		r.start(t)
	}
	r.mu.Unlock()
	<-ctx.Done()
	// No new task can start now, and those that run end with ctx.
	r.wg.Wait()
}

func (r *Runner) repeat(ctx context.Context, t *task) {
	row := 0
	for {
		select {
		case r.slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		tctx, cancel := context.WithTimeout(ctx, t.spec.Timeout)
		err := r.try(tctx, t.spec)
		cancel()
		<-r.slots
		if ctx.Err() != nil {
			return
		}
		r.mu.Lock()
		was := t.state
		t.state, row = t.state.step(err, row)
		changed := t.state != was
		r.mu.Unlock()
		if changed {
			wait.Wake(r.changes)
		}
		// Vary the interval by a tenth. Otherwise the checks of a board could stay
		// synchronised.
		pause := t.spec.Interval*9/10 + rand.N(t.spec.Interval/5+1)
		if !wait.For(ctx, pause) {
			return
		}
	}
}

// try runs all checks of s once.
func (r *Runner) try(ctx context.Context, s Spec) error {
	if s.Unit != "" {
		if err := r.Unit(ctx, s.Unit); err != nil {
			return fmt.Errorf("unit %s: %w", s.Unit, err)
		}
	}
	if s.TCP != "" {
		c, err := (&net.Dialer{}).DialContext(ctx, "tcp", r.withHost(s.TCP))
		if err != nil {
			return plainError(err)
		}
		c.Close()
	}
	if s.HTTP != "" {
		return r.get(ctx, s.HTTP)
	}
	return nil
}

// withHost adds this host's own address if hostport has no host.
func (r *Runner) withHost(hostport string) string {
	if host, port, err := net.SplitHostPort(hostport); err == nil && host == "" {
		return net.JoinHostPort(r.Host(), port)
	}
	return hostport
}

func (r *Runner) get(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.URL.Host = r.withHost(req.URL.Host)
	req.Header.Set("User-Agent", "relevo")
	res, err := r.http.Do(req)
	if err != nil {
		return plainError(err)
	}
	defer res.Body.Close()
	io.Copy(io.Discard, io.LimitReader(res.Body, 4<<10))
	if res.StatusCode >= 400 {
		return fmt.Errorf("%s answers %s", req.URL.Redacted(), res.Status)
	}
	return nil
}

// plainError removes what the message already contains, and the local port, which differs each
// time and would make every error a new one.
func plainError(err error) error {
	var op *net.OpError
	if errors.As(err, &op) && op.Addr != nil {
		return fmt.Errorf("%s: %w", op.Addr, op.Err)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("no answer in time")
	}
	return err
}
