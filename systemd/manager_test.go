package systemd

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"
)

const manager1 = "org.freedesktop.systemd1.Manager"

// pid1 is a systemd on its own bus that takes orders for units.
type pid1 struct {
	conn *godbus.Conn

	mu    sync.Mutex
	calls []string
	ends  []*godbus.Conn // the connections of the manager under test
	// It re-executes itself at its first order. Then either the answer is lost, or the answer
	// arrives and the end of the job is not reported.
	unanswered, unheard bool
	// The state of each unit after its start.
	active, result string
}

func newPID1(t *testing.T) (*pid1, *Manager) {
	t.Helper()
	path, err := exec.LookPath("dbus-daemon")
	if err != nil {
		t.Skip("SKIPPED: no dbus-daemon here")
	}
	daemon := exec.CommandContext(t.Context(), path, "--session", "--nofork", "--print-address", "--address=unix:path="+filepath.Join(t.TempDir(), "bus"))
	out, err := daemon.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := daemon.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { daemon.Process.Kill(); daemon.Wait() })
	address, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Skipf("SKIPPED: dbus-daemon does not start here: %v", err)
	}
	address = strings.TrimSpace(address)
	p := &pid1{}
	if p.conn, err = godbus.Connect(address); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.conn.Close() })
	if err := p.conn.Export(p, "/org/freedesktop/systemd1", manager1); err != nil {
		t.Fatal(err)
	}
	if err := p.conn.ExportSubtree(properties{p}, "/org/freedesktop/systemd1/unit", "org.freedesktop.DBus.Properties"); err != nil {
		t.Fatal(err)
	}
	if _, err := p.conn.RequestName("org.freedesktop.systemd1", 0); err != nil {
		t.Fatal(err)
	}
	m := &Manager{dial: func(context.Context) (*dbus.Conn, error) {
		return dbus.NewConnection(func() (*godbus.Conn, error) {
			c, err := godbus.Connect(address)
			p.mu.Lock()
			defer p.mu.Unlock()
			p.ends = append(p.ends, c)
			return c, err
		})
	}}
	t.Cleanup(m.Close)
	return p, m
}

// StopUnit implements the D-Bus method.
func (p *pid1) StopUnit(unit, _ string) (godbus.ObjectPath, *godbus.Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, unit)
	if unit == "gone.service" {
		return "", godbus.NewError("org.freedesktop.systemd1.NoSuchUnit", []any{"Unit gone.service not loaded."})
	}
	const job = godbus.ObjectPath("/org/freedesktop/systemd1/job/7")
	if len(p.calls) == 1 && p.unanswered {
		p.ends[0].Close()
	}
	if len(p.calls) == 1 && p.unheard {
		p.ends[1].Close()
		return job, nil
	}
	if err := p.conn.Emit("/org/freedesktop/systemd1", manager1+".JobRemoved", uint32(7), job, unit, "done"); err != nil {
		return "", godbus.MakeFailedError(err)
	}
	return job, nil
}

// TestStopEnds checks that Stop accepts a unit which was uninstalled, and does not wait in vain
// for one that stops while systemd re-executes itself (`systemctl daemon-reexec`).
func TestStopEnds(t *testing.T) {
	for _, unit := range []string{"there.service", "gone.service", "unanswered.service", "unheard.service"} {
		t.Run(unit, func(t *testing.T) {
			p, m := newPID1(t)
			p.unanswered, p.unheard = unit == "unanswered.service", unit == "unheard.service"
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := m.Stop(ctx, unit); err != nil {
				t.Error(err)
			}
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Error("Stop did not notice the end")
			}
		})
	}
}

// TestHungSystemd: the kernel accepts a connection for a systemd that waits for its disk, and nobody answers it.
func TestHungSystemd(t *testing.T) {
	path := filepath.Join(t.TempDir(), "bus")
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+path)
	m := &Manager{dial: dbus.NewSystemConnectionContext}
	for name, ask := range map[string]func(context.Context) error{
		"systemd": func(ctx context.Context) error {
			_, err := m.State(ctx, "kine.service")
			return err
		},
		"logind": func(ctx context.Context) error {
			_, err := Patience(ctx)
			return err
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error)
		go func() { result <- ask(ctx) }()
		unanswered, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer unanswered.Close()
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got the error %v, want that of the context", name, err)
		}
	}
}

// StartUnit implements the D-Bus method.
func (p *pid1) StartUnit(unit, _ string) (godbus.ObjectPath, *godbus.Error) {
	const job = godbus.ObjectPath("/org/freedesktop/systemd1/job/8")
	if err := p.conn.Emit("/org/freedesktop/systemd1", manager1+".JobRemoved", uint32(8), job, unit, "done"); err != nil {
		return "", godbus.MakeFailedError(err)
	}
	return job, nil
}

// properties are those of every unit.
type properties struct{ *pid1 }

// GetAll implements the D-Bus method.
func (p properties) GetAll(string) (map[string]godbus.Variant, *godbus.Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return map[string]godbus.Variant{"LoadState": godbus.MakeVariant("loaded"), "ActiveState": godbus.MakeVariant(p.active), "Result": godbus.MakeVariant(p.result),
		"StatusText": godbus.MakeVariant("waits"), "Requires": godbus.MakeVariant([]string{"-.mount"})}, nil
}

// Get implements the D-Bus method.
func (p properties) Get(iface, name string) (godbus.Variant, *godbus.Error) {
	all, err := p.GetAll(iface)
	return all[name], err
}

func TestDown(t *testing.T) {
	p, m := newPID1(t)
	for active, want := range map[string]bool{"active": false, "activating": false, "inactive": true, "failed": true} {
		p.mu.Lock()
		p.active = active
		p.mu.Unlock()
		if down, err := m.Down(t.Context(), "k3s.service"); err != nil || down != want {
			t.Errorf("a unit that is %s is down: %v, %v", active, down, err)
		}
	}
}

// TestState checks what the command line tells about an agent that does not answer.
func TestState(t *testing.T) {
	p, m := newPID1(t)
	p.active = "activating"
	if s, err := m.State(t.Context(), "relevo.service"); err != nil || s.Active != "activating" || s.Text != "waits" || !slices.Equal(s.Requires, []string{"-.mount"}) {
		t.Errorf("%+v, %v", s, err)
	}
}

// TestStartRefused checks that Start tells a unit which its ExecCondition= refused from one that
// failed. An enabled unit stays in systemd's memory, with the result "exec-condition".
func TestStartRefused(t *testing.T) {
	p, m := newPID1(t)
	for _, tt := range []struct {
		active, result string
		fails, refused bool
	}{
		{"active", "success", false, false},
		{"inactive", "exec-condition", true, true},
		{"inactive", "success", true, true},
		{"failed", "exit-code", true, false},
		{"inactive", "exit-code", true, false},
	} {
		p.mu.Lock()
		p.active, p.result = tt.active, tt.result
		p.mu.Unlock()
		err := m.Start(t.Context(), "x.service")
		if (err != nil) != tt.fails || errors.Is(err, ErrRefused) != tt.refused {
			t.Errorf("%s, %s: %v", tt.active, tt.result, err)
		}
	}
}
