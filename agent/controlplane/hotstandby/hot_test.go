package hotstandby

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/systemd"
)

// board imitates systemd and the firewall of a host, and remembers what it was told.
type board struct {
	mu      sync.Mutex
	did     []string
	active  map[string]bool
	sub     string // if set, an active API server is still starting, in this substate
	kine    []string
	starts  chan struct{} // if set, the API server starts when this is closed
	waiting chan struct{} // delivers when a start begins to wait for starts
	fails   string        // the order that fails
}

func (b *board) do(format string, args ...any) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	what := fmt.Sprintf(format, args...)
	b.did = append(b.did, what)
	if what == b.fails {
		return errors.New("it does not work")
	}
	return nil
}

func (b *board) took() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := strings.Join(b.did, ", ")
	b.did = nil
	return out
}

func (b *board) set(unit string, active bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.active[unit] = active
}

func (b *board) Start(ctx context.Context, unit string) error {
	if b.starts != nil {
		b.waiting <- struct{}{}
		select {
		case <-b.starts:
		case <-ctx.Done():
			b.set(unit, true) // systemd goes on
			return ctx.Err()
		}
	}
	b.set(unit, true)
	return b.do("start %s", unit)
}
func (b *board) Stop(_ context.Context, unit string) error {
	b.set(unit, false)
	return b.do("stop %s", unit)
}
func (b *board) Kill(_ context.Context, unit string) error        { return b.do("kill %s", unit) }
func (b *board) ResetFailed(_ context.Context, unit string) error { return b.do("reset %s", unit) }
func (b *board) Signal(_ context.Context, unit string, s syscall.Signal) error {
	return b.do("%v %s", s, unit)
}
func (b *board) State(_ context.Context, unit string) (systemd.State, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.active[unit] && unit == "api.service" && b.sub != "" {
		return systemd.State{Active: "activating", Sub: b.sub, PID: 1}, nil
	}
	if b.active[unit] {
		return systemd.State{Active: "active"}, nil
	}
	return systemd.State{Active: "inactive"}, nil
}
func (b *board) CommandLine(_ context.Context, unit string) (argv, env []string, err error) {
	if unit == "kine.service" {
		return b.kine, nil, nil
	}
	return []string{b.kine[0], "--etcd-servers=http://" + b.kine[2]}, nil, nil
}
func (b *board) User(context.Context, string) (int, error) { return 7, nil }
func (b *board) StartService(_ context.Context, s systemd.Service) error {
	b.set(s.Name+".service", true)
	return b.do("serve the copy")
}
func (b *board) EndSandbox(_ context.Context, name string) error {
	b.set(name+".service", false)
	return b.do("end the copy's kine")
}

// newStandby returns a Standby on a board where something always listens at kine's port.
func newStandby(t *testing.T) (*Standby, *board) {
	dir := t.TempDir()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	program, replica := filepath.Join(dir, "program"), filepath.Join(dir, "copy.db")
	for path, text := range map[string]string{program: "create wrote no row and key is absent", replica: ""} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b := &board{active: map[string]bool{}, kine: []string{program, "--listen-address", l.Addr().String(), "--endpoint", "sqlite:///db"}}
	return New(Config{
		Units: []string{"kine.service", "api.service"}, Datastore: "/db", Copy: replica, Port: 6443, Systemd: b,
		Clock:    func() time.Duration { return time.Hour },
		Identity: func(context.Context) error { return b.do("install the identity") },
		Digest:   func() string { return "1" },
		Memory:   func() (int64, error) { return 1 << 30, nil }, StartTimeout: time.Minute, Log: slog.New(slog.DiscardHandler),
		markPath: filepath.Join(dir, "hot"),
		closePorts: func(_ context.Context, p ports) error {
			if p.api != 6443 || p.datastore == 0 || p.user != 7 {
				t.Errorf("closed: %+v", p)
			}
			return b.do("close the port")
		},
		openPorts:   func(context.Context) error { return b.do("open the port") },
		portsClosed: func(context.Context) bool { return true },
	}), b
}

const (
	started = "install the identity, close the port, serve the copy, start api.service"
	paused  = "stopped (signal) api.service, end the copy's kine"
	resumed = "continued api.service, open the port, start api.service"
	ended   = "kill api.service, stop api.service, reset api.service, end the copy's kine, open the port"
)

func (s *Standby) warmUp(t *testing.T, b *board) {
	t.Helper()
	if err := s.Warm(t.Context()); err != nil {
		t.Fatal(err)
	}
	if hot, _, _ := s.Hot(); !hot || !s.Exempt("api.service") || s.Exempt("kine.service") {
		t.Fatal("the API server does not run for the standby alone")
	}
	if got := b.took(); got != started {
		t.Fatalf("it did: %s\nwant: %s", got, started)
	}
}

func TestTakeover(t *testing.T) {
	s, b := newStandby(t)
	s.warmUp(t, b)
	s.Hold(t.Context(), true)
	if err := s.Warm(t.Context()); err != nil {
		t.Error(err)
	}
	if got, want := b.took(), paused; got != want {
		t.Errorf("before the copy moves it did: %s\nwant: %s", got, want)
	}
	s.Resume(t.Context(), "kine.service")
	if !s.Exempt("api.service") {
		t.Error("the API server counts before the datastore is there")
	}
	s.Resume(t.Context(), "api.service")
	if got, want := b.took(), resumed; got != want {
		t.Errorf("with the datastore it did: %s\nwant: %s", got, want)
	}
	if _, err := ReadMark(s.cfg.markPath); !errors.Is(err, fs.ErrNotExist) || s.Exempt("api.service") {
		t.Errorf("the API server is still the standby's: %v", err)
	}
	if !s.StartedOnReplica() {
		t.Error("the resumed API server counts as one that has only known the real datastore")
	}
	if err := s.Cool(t.Context()); err != nil || b.took() != "" || s.StartedOnReplica() {
		t.Errorf("the end of the mastership is not its concern: %v", err)
	}
	b.set("api.service", false)
	s.warmUp(t, b)
}

// TestEnd lists what ends the API server before or in a takeover, which then starts it anew.
func TestEnd(t *testing.T) {
	replace := func(t *testing.T, path string) {
		if err := os.WriteFile(path+".new", []byte("another"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(path+".new", path); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name   string
		change func(t *testing.T, s *Standby, b *board)
	}{
		{"another copy", func(t *testing.T, s *Standby, _ *board) { replace(t, s.cfg.Copy) }},
		{"another program", func(t *testing.T, _ *Standby, b *board) { replace(t, b.kine[0]) }},
		{"another identity", func(_ *testing.T, s *Standby, _ *board) { s.cfg.Digest = func() string { return "2" } }},
		{"no memory", func(_ *testing.T, s *Standby, _ *board) { s.cfg.Memory = func() (int64, error) { return 1 << 20, nil } }},
		{"the API server ended", func(_ *testing.T, _ *Standby, b *board) { b.set("api.service", false) }},
		{"the copy's kine ended", func(_ *testing.T, _ *Standby, b *board) { b.set(replicaService+".service", false) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, takeover := range []bool{false, true} {
				s, b := newStandby(t)
				s.warmUp(t, b)
				c.change(t, s, b)
				if takeover {
					s.Hold(t.Context(), true)
				} else if err := s.Warm(t.Context()); err == nil {
					t.Error("Warm finds nothing")
				}
				if got := b.took(); got != ended || s.Exempt("api.service") {
					t.Errorf("takeover %v: it did: %s\nwant: %s", takeover, got, ended)
				}
			}
		})
	}
	t.Run("own data", func(t *testing.T) {
		s, b := newStandby(t)
		s.warmUp(t, b)
		s.Hold(t.Context(), false)
		if got := b.took(); got != ended {
			t.Errorf("it did: %s", got)
		}
	})
	t.Run("a signal fails", func(t *testing.T) {
		s, b := newStandby(t)
		s.warmUp(t, b)
		s.Hold(t.Context(), true)
		b.took()
		b.fails = "continued api.service"
		s.Resume(t.Context(), "api.service")
		if got := b.took(); got != "continued api.service, "+ended {
			t.Errorf("it did: %s", got)
		}
	})
}

// TestTakeoverWhileStarting has a takeover begin while the API server starts on the copy. It keeps a program that runs.
func TestTakeoverWhileStarting(t *testing.T) {
	for sub, want := range map[string]string{"start": paused, "condition": ended} {
		s, b := newStandby(t)
		b.sub = sub
		b.starts = make(chan struct{})
		b.waiting = make(chan struct{})
		done := make(chan error, 1)
		go func() { done <- s.Warm(t.Context()) }()
		<-b.waiting
		b.took()
		s.Hold(t.Context(), true)
		if err := <-done; (err == nil) != (want == paused) {
			t.Errorf("in %s, Warm returned %v", sub, err)
		}
		if got := b.took(); got != want {
			t.Errorf("in %s it did: %s\nwant: %s", sub, got, want)
		}
	}
}

// TestLongPause checks that an API server whose start may have timed out during the pause is started anew.
func TestLongPause(t *testing.T) {
	for _, c := range []struct {
		ran, pause time.Duration
		want       string
	}{
		{4 * time.Second, 2 * time.Second, resumed},
		{4 * time.Second, 25 * time.Second, ended},
		{time.Hour, 25 * time.Second, resumed},
	} {
		s, b := newStandby(t)
		now := time.Hour
		s.cfg.Clock = func() time.Duration { return now }
		s.warmUp(t, b)
		now += c.ran
		s.Hold(t.Context(), true)
		b.took()
		now += c.pause
		s.Resume(t.Context(), "api.service")
		if got := b.took(); got != c.want {
			t.Errorf("after a run of %v and a pause of %v it did: %s\nwant: %s", c.ran, c.pause, got, c.want)
		}
	}
}

func TestRelease(t *testing.T) {
	s, b := newStandby(t)
	s.warmUp(t, b)
	if err := s.Release(t.Context()); err != nil || b.took() != ended {
		t.Errorf("the API server runs on: %v", err)
	}
	s.warmUp(t, b)
	s.Hold(t.Context(), true)
	b.took()
	if err := s.Release(t.Context()); err != nil || b.took() != "" {
		t.Errorf("the takeover has lost its API server: %v", err)
	}
}

func TestMayStart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "hot")
	if MayStart(path, "api.service", 0) {
		t.Error("a unit may start without a mark")
	}
	if err := (Mark{"api.service", time.Minute}).write(path); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		unit string
		now  time.Duration
		may  bool
	}{{"api.service", 0, true}, {"kine.service", 0, false}, {"", 0, false}, {"api.service", time.Minute, false}} {
		if MayStart(path, c.unit, c.now) != c.may {
			t.Errorf("%q at %v: want %v", c.unit, c.now, c.may)
		}
	}
}
