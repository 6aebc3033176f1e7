package fence

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

// agentUnit is a systemd that has the agent in one state.
type agentUnit struct {
	fakeUnits
	state systemd.State
}

func (u *agentUnit) State(context.Context, string) (systemd.State, error) { return u.state, nil }

// standbyUnits records whether they were started.
type standbyUnits struct {
	takeover.ControlPlane
	controlPlaneRuns bool
	started          bool
}

func (u *standbyUnits) AnyActive(context.Context) (bool, error) { return u.controlPlaneRuns, nil }

func (u *standbyUnits) EnterStandby(context.Context) error {
	u.started = true
	return nil
}

// TestWorker: the standby units start as soon as the agent is known to stay away and another host is the master.
func TestWorker(t *testing.T) {
	const never = 5 * time.Minute
	for name, c := range map[string]struct {
		agent      string
		deadline   time.Duration // of a lease; 0 = there is none
		replacedAt time.Duration
		noVIP      bool
		runs       bool
		startsAt   time.Duration // within a second
	}{
		"stopped":              {agent: "inactive", replacedAt: 3 * time.Second, startsAt: 3 * time.Second},
		"crash loop":           {agent: "activating", startsAt: agentPatience},
		"cannot exit":          {agent: "deactivating", startsAt: agentPatience},
		"running":              {agent: "active", startsAt: never},
		"no other master":      {agent: "inactive", replacedAt: never, startsAt: never},
		"killed":               {agent: "failed", deadline: 6 * time.Second, replacedAt: 8 * time.Second, startsAt: 8 * time.Second},
		"killed, with a rival": {agent: "failed", deadline: 6 * time.Second, startsAt: 6 * time.Second},
		"killed, no address":   {agent: "failed", deadline: 6 * time.Second, noVIP: true, startsAt: 66 * time.Second},
		"paused":               {agent: "inactive", deadline: leasefile.Forever, startsAt: never},
		"not adopted yet":      {agent: "inactive", runs: true, startsAt: never},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), never-time.Second)
				defer cancel()
				f, note := newFence(t, &fakeUnits{})
				if c.deadline != 0 {
					note(c.deadline)
					if err := leasefile.AllowWait(f.leasePath, true); err != nil {
						t.Fatal(err)
					}
					go f.Watch(ctx)
				}
				units := &standbyUnits{controlPlaneRuns: c.runs}
				w := worker{leasePath: f.leasePath, clock: f.clock, systemd: &agentUnit{state: systemd.State{Active: c.agent}}, units: units, log: slog.New(slog.DiscardHandler)}
				if !c.noVIP {
					w.vipIsElsewhere = func(context.Context) bool { return f.clock() >= c.replacedAt }
				}
				w.run(ctx)
				startedAt := never
				if units.started {
					startedAt = f.clock()
				}
				if startedAt < c.startsAt || startedAt > c.startsAt+time.Second {
					t.Errorf("the standby units have started at %v, want %v", startedAt, c.startsAt)
				}
			})
		})
	}
}
