package grace

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// master plays a host's lease, its kernel and its API.
type master struct {
	start  time.Time
	phases chan struct{}

	mu            sync.Mutex
	phase         lease.Phase
	duty          lease.Duty
	reservedUntil lease.Time
	apiHangs      bool
	renewals      int // those that came before any other process could use the API
}

func (m *master) clock() lease.Time { return time.Hour + time.Since(m.start) }

func (m *master) Phase() lease.Phase {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.phase
}

func (m *master) Duty() *lease.Duty {
	m.mu.Lock()
	defer m.mu.Unlock()
	return new(m.duty)
}

func (m *master) Reserve(period time.Duration) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reservedUntil = m.clock() + period
	return nil
}

func (m *master) isReserved() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reservedUntil > m.clock()
}

func (m *master) Renew(ctx context.Context) error {
	if m.apiHangs {
		<-ctx.Done()
		return ctx.Err()
	}
	if m.isReserved() {
		m.renewals++
	}
	return nil
}

// enter changes the phase, with a lease that ends after left.
func (m *master) enter(phase lease.Phase, left time.Duration) {
	m.mu.Lock()
	m.phase = phase
	m.duty = lease.Duty{Runs: true, Until: m.clock() + left}
	m.mu.Unlock()
	wait.Wake(m.phases)
	synctest.Wait()
}

func withKeeper(t *testing.T, name string, play func(*testing.T, *master)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			m := &master{start: time.Now(), phases: make(chan struct{}, 1)}
			keeper := &Keeper{nodes: m, lease: m, phases: m.phases, clock: m.clock, log: slog.New(slog.DiscardHandler)}
			go keeper.Run(t.Context())
			play(t, m)
			synctest.Wait()
			if m.isReserved() {
				t.Error("the API is still reserved")
			}
		})
	})
}

func TestKeeper(t *testing.T) {
	const ttl = 6 * time.Second
	wantRenewals := func(t *testing.T, m *master, want int) {
		if m.renewals != want {
			t.Errorf("%d renewals of the grace period came first, want %d", m.renewals, want)
		}
	}
	withKeeper(t, "the switch is off for a minute", func(t *testing.T, m *master) {
		m.enter(lease.Master, ttl)
		m.enter(lease.Named, 0)
		time.Sleep(54 * time.Second)
		m.enter(lease.Promoting, ttl)
		wantRenewals(t, m, 1)
	})
	withKeeper(t, "another host has taken over", func(t *testing.T, m *master) {
		m.enter(lease.Named, 0)
		m.enter(lease.Stopping, 0)
		wantRenewals(t, m, 0)
	})
	withKeeper(t, "the agent restarts within the lease", func(t *testing.T, m *master) {
		m.enter(lease.Named, ttl/2)
		m.enter(lease.Promoting, ttl)
		wantRenewals(t, m, 0)
	})
	withKeeper(t, "a restarted agent gets no renewal in time", func(t *testing.T, m *master) {
		m.enter(lease.Named, ttl/2)
		time.Sleep(ttl)
		m.enter(lease.Promoting, ttl)
		wantRenewals(t, m, 1)
	})
	withKeeper(t, "the API hangs", func(t *testing.T, m *master) {
		m.apiHangs = true
		m.enter(lease.Named, 0)
		m.enter(lease.Promoting, ttl)
		time.Sleep(renewLimit)
	})
}
