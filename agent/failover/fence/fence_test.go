package fence

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

// fakeUnits records what the fence asks of systemd.
type fakeUnits struct {
	mu    sync.Mutex
	calls []string
	stuck bool // units do not stop before they are killed
	fails bool // there are no timers
}

func (u *fakeUnits) call(ctx context.Context, what string) error {
	u.calls = append(u.calls, what)
	return ctx.Err()
}

func (u *fakeUnits) Stop(ctx context.Context, unit string) error {
	if u.stuck {
		return errors.New(unit + " does not stop")
	}
	return u.call(ctx, "stop "+unit)
}

// Kill runs for all units at the same time.
func (u *fakeUnits) Kill(ctx context.Context, _ string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.stuck {
		return nil
	}
	u.stuck = false
	return u.call(ctx, "kill")
}

func (u *fakeUnits) After(ctx context.Context, _ string, d time.Duration, command ...string) error {
	if u.fails {
		return errors.New("no bus")
	}
	return u.call(ctx, "timer "+d.String()+" "+strings.Join(command[1:3], " "))
}

func (*fakeUnits) Start(context.Context, string) error { return nil }
func (*fakeUnits) Reload(context.Context) error        { return nil }
func (*fakeUnits) State(context.Context, string) (systemd.State, error) {
	return systemd.State{}, nil
}

// TestFence checks that the control plane runs as long as the lease lasts, and not longer.
func TestFence(t *testing.T) {
	const end = 100 * time.Second // units are stopped 2 s before, and killed 1 s before
	const stop = "stop kube-apiserver.service, stop kine.service, release 192.0.2.1"
	for name, c := range map[string]struct {
		now      time.Duration
		deadline time.Duration
		timer    bool // run by the timer
		units    *fakeUnits
		want     string
		kept     bool // the lease file is still there
	}{
		"lease lasts":             {now: 95 * time.Second, deadline: end, want: "timer 3s fence --now", kept: true},
		"lease lasts, no timer":   {now: 95 * time.Second, deadline: end, units: &fakeUnits{fails: true}, want: stop},
		"renewed before the time": {now: 95 * time.Second, deadline: end, timer: true, kept: true},
		"time to stop":            {now: 98 * time.Second, deadline: end, timer: true, want: stop},
		"a unit does not stop":    {now: 98 * time.Second, deadline: end, units: &fakeUnits{stuck: true}, want: "kill, " + stop},
		"paused":                  {now: 95 * time.Second, deadline: leasefile.Forever, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.units == nil {
				c.units = &fakeUnits{}
			}
			file := filepath.Join(t.TempDir(), "lease")
			l := leasefile.Lease{Node: "n1", Term: 3, TTL: 6 * time.Second, Deadline: c.deadline, Units: []string{"kine.service", "kube-apiserver.service"}, VIP: netip.MustParseAddr("192.0.2.1")}
			if err := leasefile.Write(file, l); err != nil {
				t.Fatal(err)
			}
			var opened []bool
			f := Fence{file: file, clock: func() time.Duration { return c.now }, systemd: c.units, out: &bytes.Buffer{},
				open:    func(stopped bool) error { opened = append(opened, stopped); return nil },
				release: func(ip netip.Addr) error { return c.units.call(t.Context(), "release "+ip.String()) }}
			if err := f.Run(t.Context(), c.timer); err != nil {
				t.Error(err)
			}
			if got := strings.Join(c.units.calls, ", "); got != c.want {
				t.Errorf("it did %q, want %q", got, c.want)
			}
			// The gate stays shut only while the agent may come back to a control plane that runs.
			if waits := c.kept && c.deadline != leasefile.Forever; waits != (len(opened) == 0) || !waits && opened[0] == c.kept {
				t.Errorf("the gate was opened: %v", opened)
			}
			if _, err := os.Stat(file); (err == nil) != c.kept {
				t.Errorf("the lease file: %v", err)
			}
		})
	}
	f := Fence{file: filepath.Join(t.TempDir(), "none"), out: &bytes.Buffer{}, open: func(bool) error { return nil }}
	if err := f.Run(t.Context(), false); err != nil { // this host is not the master
		t.Error(err)
	}
}

func (*fakeUnits) ResetFailed(context.Context, string) error { return nil }
