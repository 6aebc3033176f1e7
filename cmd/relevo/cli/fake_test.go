package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/health"
)

// fake answers like an agent, always the same.
type fake struct {
	mu     sync.Mutex
	status api.Status
	health api.Health
	doctor api.Doctor
	err    error
	asked  chan struct{} // gets a value for each call of Status, if not nil
}

func (f *fake) Status(ctx context.Context) (api.Status, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.asked != nil {
		select {
		case f.asked <- struct{}{}:
		case <-ctx.Done():
		}
	}
	return f.status, f.err
}

func (f *fake) set(s api.Status, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status, f.err = s, err
}

func (f *fake) Members(context.Context) (api.Members, error) {
	return api.Members{Members: []api.Member{
		{Node: "n1", Address: "10.77.0.1:7946", Status: "alive", Role: api.RoleMaster, Voter: true, Candidate: true, Version: "0.1.0", Since: now.Add(-51 * time.Hour)},
		{Node: "n2", Address: "10.77.0.2:7946", Status: "failed", Role: api.RoleStandby, Voter: true, Candidate: true, Version: "0.1.0", Since: now.Add(-90 * time.Second), Conditions: []health.Type{health.UnderVoltage, health.Hot}, Copy: api.CopyStale},
		{Node: "n4", Address: "10.77.0.4:7946", Status: "alive", Role: api.RoleVoter, Voter: true, Arbiter: true}, {Node: "shed", Address: "10.77.0.9:7946", Status: "alive", Role: api.RoleGuest},
	}}, f.err
}

func (f *fake) Health(context.Context) (api.Health, error) { return f.health, f.err }

func (f *fake) Explain(_ context.Context, term uint64) (api.Explanation, error) {
	if f.err != nil {
		return api.Explanation{}, f.err
	}
	if term == 99 {
		return api.Explanation{}, errors.New("term 99 is not in the history")
	}
	wait := 4.2
	return api.Explanation{Term: 2, Arbiter: "n3", Possible: true, To: "n2", Wait: wait, Notes: []string{"n2: ready, revision 7, lag 0s"},
		Change: &api.Change{Term: 2, Holder: "n1", Reason: "first master"}, Views: []api.View{{Node: "n1", Term: 2, Phase: "master", Arbiter: "n3", LeaseRemaining: &wait}}}, nil
}

func (f *fake) Do(_ context.Context, o api.Order) (api.Done, error) {
	if o.Verb == api.VerbRehearse {
		return api.Done{Text: "n2: ready in 14 s", Rehearsed: []api.Rehearsal{{Node: o.To, OK: o.To != "n3", Blocker: map[string]string{"n4": "its port is taken"}[o.To]}}}, nil
	}
	if o.Verb == api.VerbVerify {
		return api.Done{Text: "n2: equal\n  by " + o.By, Verified: []api.Verification{{Node: cmp.Or(o.To, "n2"), Equal: !o.Keep}}}, nil
	}
	if o.Why == "refuse" {
		return api.Done{}, errors.New("nobody is ready to take over")
	}
	if o.Token != nil {
		return api.Done{Text: fmt.Sprintf("good for %v s", o.Token.TTL), Token: "1K3Q9ZXW-7ZK2M0QD-Y4R8T1WX-1K3Q9ZXW-7ZK2M0QD-Y4R8T1WX"}, nil
	}
	if o.DryRun {
		return dryRun(o), nil
	}
	return api.Done{Text: fmt.Sprintf("%s to=%s why=%s force=%v by=%s", o.Verb, o.To, o.Why, o.Force, o.By), Term: 1}, nil
}

func (f *fake) History(context.Context) (api.History, error) {
	return api.History{Changes: []api.Change{
		{Term: 2, Holder: "n2", Previous: "n1", At: now.Add(-5 * time.Minute), Automatic: true, Reason: "the lease of n1 ran out",
			Notes: []string{"n1 was last heard 6.2s before", "n2 is the freshest standby, 0 revisions behind"},
			Steps: []api.Step{{Name: "restored", Seconds: 0.42}, {Name: "units started", Seconds: 1.1}, {Name: "canary", Seconds: 75, Error: "no answer"}}},
		{Term: 1, Holder: "n1", At: now.Add(-51 * time.Hour), By: "root", Reason: "a running control plane was adopted"},
	}}, f.err
}

func (f *fake) Rotation(context.Context) (api.Rotation, error) {
	return api.Rotation{GossipKey: api.RotationStep{Stage: 1, Stages: 3, Behind: []string{"n3"}}, Away: []string{"n4"},
		CA: api.CARotation{RotationStep: api.RotationStep{Stage: 2, Stages: 3}, CA: "ab", Missing: []string{"n4"}, Access: []string{"laptop"}}}, f.err
}

func (f *fake) Tokens(context.Context) (api.Tokens, error) {
	at := time.Date(2026, 11, 25, 12, 0, 0, 0, time.UTC)
	return api.Tokens{Tokens: []api.Token{
		{ID: "7ZK2M0QD", State: "good", Until: at.Add(24 * time.Hour), Uses: 2, Used: 1, By: "ann@n1", At: at},
		{ID: "0GQ5N3VB", State: "good", Until: at.Add(time.Hour), Uses: 1, Guest: true, By: "ann@n1", At: at},
		{ID: "Y4R8T1WX", State: "used up", Until: at, Uses: 1, Used: 1, Node: "n2", Replace: true, By: "root@n1", At: at.Add(-24 * time.Hour)},
	}}, f.err
}

func (f *fake) Metrics() []api.Metric { return nil }

func (f *fake) Alive(context.Context) error { return nil }

func (f *fake) Ready(context.Context) error { return nil }

func okStatus() api.Status {
	return api.Status{
		Cluster: "home", ClusterID: "5f2a9c0b1d3e4f60718293a4b5c6d7e8", Node: "n4", Version: "0.1.0", Role: api.RoleVoter, Term: 3,
		Master:   &api.Master{Node: "n1", Term: 3, Since: now.Add(-52 * time.Hour), LeaseRemaining: new(4.83), APIURL: "https://10.77.0.100:6443", API: "ok"},
		Quorum:   api.Quorum{Voters: 3, Online: 3, Leader: "n4", HaveQuorum: true},
		Failover: api.Failover{Possible: true, To: "n2"},
		Standbys: []api.Standby{
			{Node: "n2", Ready: true, Revision: new(uint64(12345)), LagRevisions: new(uint64(0)), LagSeconds: new(0.12), Hot: true,
				Verified:  &api.Verification{Node: "n2", At: now.Add(-3 * time.Hour), Equal: true, Rows: 800, Revision: 12000},
				Rehearsed: &api.Rehearsal{Node: "n2", At: now.Add(-73 * time.Hour), OK: true, Depth: "control plane", ReadySeconds: 14.2}},
			{Node: "n3", Ready: true, Revision: new(uint64(12300)), LagRevisions: new(uint64(45)), LagSeconds: new(1.0), Never: true,
				Rehearsed: &api.Rehearsal{Node: "n3", At: now.Add(-time.Hour), OK: true, Depth: "database", ReadySeconds: 2.1,
					Why: "310 MiB of memory are available, and the control plane may need 600"}},
		},
		VIP:      &api.VIP{Address: "10.77.0.100/24", Holder: "n1"},
		Problems: []api.Problem{},
	}
}

func degradedStatus() api.Status {
	return api.Status{
		Cluster: "home", ClusterID: "5f2a9c0b1d3e4f60718293a4b5c6d7e8", Node: "n1", Version: "0.1.0", Role: api.RoleMaster, Term: 7,
		Master:     &api.Master{Node: "n1", Term: 7, Since: now.Add(-30 * time.Second), API: "/readyz says etcd failed"},
		Quorum:     api.Quorum{Voters: 3, Online: 1},
		Failover:   api.Failover{Why: []string{"no quorum: 1 of 3 voters is online", "no standby is ready"}},
		Standbys:   []api.Standby{{Node: "n2", Why: "not heard for 34s"}, {Node: "n3", Why: "the identity is incomplete", LagSeconds: new(4000.0)}},
		VIP:        &api.VIP{Address: "10.77.0.100/24", Held: true, Interface: "eth0"},
		Pause:      &api.Pause{Phase: "paused", By: "root", Why: "new switch", Since: now.Add(-3 * time.Minute)},
		Neighbours: []api.Neighbour{{Cluster: "shed\x1b", ClusterID: "0a1b2c3d4e5f", Nodes: []string{"p1", "p2"}, VIP: "192.168.1.251"}},
		Problems: []api.Problem{
			{Severity: api.Critical, What: "There is no quorum: 1 of 3 voters is online.", Why: "n2 and n3 do not answer since 34s.", Do: "Switch on n2 or n3; see `journalctl -u relevo` there."},
			{Severity: api.Warning, What: "Failover is paused."},
		},
	}
}

func judged(r health.Report) []health.Condition {
	j := health.NewJudge(health.DefaultThresholds())
	j.Observe(0, &r)
	return j.Conditions()
}

func boards() api.Health {
	pi := health.Report{
		At: now.Add(-4 * time.Second), Board: health.Board{Model: "Raspberry Pi 4 Model B Rev 1.2"},
		Boot: health.Boot{Cause: health.BootPowerOn}, CPUHertz: health.Of(6e8), CPUMaxHertz: health.Of(1.5e9), Power: health.Power{UnderVoltage: health.No, UnderVoltages: health.Of(2)},
		Drives:     []health.Drive{{Name: "mmcblk0", Kind: "SD", WriteSeconds: health.Of(0.0123), Errors: health.Of(0)}},
		Ext4:       []health.Ext4{{Device: "mmcblk0p2", Errors: health.Of(0)}},
		Links:      []health.Link{{Name: "eth0", Up: health.Yes, Speed: health.Of(1e9), CarrierChanges: health.Of(2), Errors: health.Of(0)}, {Name: "wlan0", Up: health.No, Signal: health.Of(-61)}},
		Units:      health.Units{Known: true},
		CPUPercent: health.Of(12.4), CPUs: health.Of(4), Load1: health.Of(0.5), Load5: health.Of(0.4), Load15: health.Of(0.3),
		MemoryTotal: health.Of(3.9e9), MemoryAvailable: health.Of(2.1e9), SwapTotal: health.Of(1e8), SwapUsed: health.Of(0),
		Disks: []health.Disk{{Path: "/", Total: health.Of(31e9), Free: health.Of(20e9), ReadOnly: health.Yes}}, Temperature: health.Of(51.2), Uptime: health.Of(270000),
	}
	zero := health.Report{At: now.Add(-2 * time.Second), Load1: health.Of(1.5), Unknown: []health.Unknown{{What: "temperature", Why: "this host has no temperature sensor"}}}
	return api.Health{Nodes: []api.NodeHealth{
		{Node: "n1", Report: &pi, Conditions: judged(pi), Role: api.RoleMaster, Status: "alive"},
		{Node: "n2", Report: &zero, Conditions: judged(zero), Role: api.RoleStandby, Status: "alive", LagSeconds: new(0.12)},
		{Node: "n3", Why: "gossip says that it is failed", Role: api.RoleVoter, Status: "failed", Gossiped: []health.Type{health.UnderVoltage}},
	}}
}

// recoveryPlan returns the fake agent's checks when n1 and n3 are lost.
func recoveryPlan(o api.Order) api.Done {
	p := api.Plan{From: "n1", To: "n2", Term: 2, Possible: o.Why != "early", Lost: []string{"n1", "n3"}, Checks: []api.Finding{
		{Check: "n1", Result: "ok", What: "missing since 2026-11-23 02:00:00, for 1h0m0s; nothing answers where it was"},
		{Check: "data", Result: "warning", What: "the replica reaches to revision 1489 of term 2; it had everything 1h0m1s ago, at 2026-11-23 01:59:59. What the master took after that is lost"}}}
	if !p.Possible {
		p.Add(api.Finding{Check: "n3", Result: "wrong", What: "missing since 2026-11-23 02:59:50, for 10s", Do: "wait"})
	}
	return api.Done{Plan: &p, Term: 2}
}

// dryRun returns the fake agent's answer to an order with --dry-run.
func dryRun(o api.Order) api.Done {
	if o.Verb == api.VerbRecover {
		return recoveryPlan(o)
	}
	p := api.Plan{From: "n1", To: o.To, Term: 2, Possible: o.To == "n2", Checks: []api.Finding{
		{Check: "quorum", Result: "ok", What: "a majority of the voters is there, the arbiter is n4"},
		{Check: "virtual IP", Result: "warning", What: "no host answers for it, not even n1"}}}
	if o.To != "n2" {
		p.Add(api.Finding{Check: "space", Result: "wrong", What: "12 MB free, 300 MB are needed", Do: "make room"})
	}
	return api.Done{Plan: &p, Term: 2}
}

// serve runs an agent's API on a socket until the test ends, and returns the path.
func serve(t *testing.T, src api.Source) string {
	t.Helper()
	cfg := server.Config{Source: src}
	if f, ok := src.(*fake); ok && f.doctor.Findings != nil {
		cfg.Doctor = func(_ context.Context, report func(...api.Finding)) { report(f.doctor.Findings...) }
	}
	return apitest.Serve(t, cfg)
}
