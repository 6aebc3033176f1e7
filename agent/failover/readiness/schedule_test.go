package readiness

import (
	"context"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/rehearse"
)

// noRehearsal makes a host one that can rehearse.
type noRehearsal struct{}

func (noRehearsal) Rehearse(context.Context, uint64) rehearse.Report { return rehearse.Report{} }

func (noRehearsal) Clean(context.Context) error { return nil }

// TestRehearsalDue goes through five weeks, minute by minute.
func TestRehearsalDue(t *testing.T) {
	for _, tt := range []struct {
		every time.Duration
		want  int // in 35 days
	}{{7 * 24 * time.Hour, 5}, {24 * time.Hour, 35}, {0, 0}, {6 * time.Hour, 140}} {
		c := &config.Config{Node: "n2", Candidate: &config.Candidate{Rehearsal: config.Rehearsal{Every: tt.every, At: 3 * time.Hour}}}
		dir := cluster.New(c, "", nil, nil)
		ck := &Checker{cluster: dir, node: c.Node, host: &host.Host{Rehearser: noRehearsal{}}}
		var last *api.Rehearsal
		n := 0
		begin := time.Date(2026, 11, 2, 0, 0, 0, 0, time.Local)
		for now := begin; now.Before(begin.Add(35 * 24 * time.Hour)); now = now.Add(time.Minute) {
			if !ck.rehearsalDue(now, last) {
				continue
			}
			n++
			last = &api.Rehearsal{At: now}
			if h := now.Hour(); tt.every >= 24*time.Hour && (h < 3 || h > 4) {
				t.Errorf("every %v: due at %v, which is not the quiet hour", tt.every, now)
			}
		}
		if n != tt.want {
			t.Errorf("every %v: %d times, want %d", tt.every, n, tt.want)
		}
	}
}
