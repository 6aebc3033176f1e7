package workloads

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
)

// engine answers for each record as its name says.
type engine struct {
	requests map[string]int
	begun    []string
}

func (e *engine) submit(_ context.Context, r storage.Request) (found api.AppPlan, err error) {
	name := api.AppService(r.To)
	e.requests[name]++
	switch {
	case name == "full", name == "manual" && r.App.AutoFailover != nil:
		found.Obstacles = []string{"no"}
	case name == "stuck", name == "busy" && !r.DryRun && e.requests[name] < 9:
		found.Obstacles = []string{"later"}
		found.Busy = true
	case name == "changed" && !r.DryRun:
		found.Moves = []string{"its pods restart"}
	}
	if !r.DryRun && len(found.Obstacles) == 0 {
		if !r.Agrees(found) {
			return found, storage.ErrPlanChanged
		}
		e.begun = append(e.begun, name)
	}
	return found, nil
}

func TestOneRefusalStopsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &engine{requests: map[string]int{}}
		p := protector{order: api.Order{DryRun: true}, submit: e.submit, refusals: new(refusals)}
		var services []judge.Service
		for name := range strings.FieldsSeq("full manual stuck busy changed shared shared") {
			wanted := judge.Protection{Action: api.ProtectFailover, Outcome: api.OutcomeMoves, Claims: []string{name}}
			services = append(services, judge.Service{Key: name, Protection: wanted})
			p.volumes = append(p.volumes, api.Volume{Claim: name, Service: api.ServiceApp("home", name)})
		}
		p.order = api.Order{Digest: p.run(t.Context(), services).Digest}
		got := ""
		for _, line := range p.run(t.Context(), services).Services {
			got += string(line.Action) + ":" + string(line.Outcome) + " "
		}
		if got != "refused: copy:waits refused: failover:moves refused: failover:moves failover:moves " || strings.Join(e.begun, " ") != "manual shared busy" {
			t.Errorf("the plan is %s, and it has begun %q", got, e.begun)
		}
		if known := p.refusals.recent(); known["full"] == "" || known["stuck"]+known["changed"] != "" {
			t.Errorf("it remembers %q", known)
		}
	})
}

// hundred returns a protector for a hundred services with one claim each.
func hundred(e *engine) (p *protector, services []judge.Service) {
	p = &protector{submit: e.submit, refusals: new(refusals)}
	for i := range 100 {
		name := fmt.Sprint("web", i)
		services = append(services, judge.Service{Key: name, Protection: judge.Protection{Action: api.ProtectFailover, Claims: []string{name}}})
		p.volumes = append(p.volumes, api.Volume{Claim: name, Service: api.ServiceApp("home", name)})
	}
	return p, services
}

func TestEachServiceIsPlannedOnce(t *testing.T) {
	e := &engine{requests: map[string]int{}}
	p, services := hundred(e)
	first := &plan.Record{Name: api.ServiceApp("home", "web0"), AutoFailover: new(plan.AutoFailover), Work: &plan.Work{Verb: api.VerbVolumeProtect}}
	p.records = []storage.Overview{{Record: first}} // An interrupted order has begun it.
	if adding, protected := p.countRecords(services); adding != 99 || protected != 100 {
		t.Errorf("it would add %d records, and have %d", adding, protected)
	}
	lines := p.run(t.Context(), services).Services
	if lines[0].Action != api.ProtectFailover || lines[0].App != first.Name || e.requests["web0"] != 0 {
		t.Errorf("the work that is under way has %+v, after %d requests", lines[0], e.requests["web0"])
	}
	if len(e.begun) != 99 || slices.Max(slices.Collect(maps.Values(e.requests))) != 1 {
		t.Errorf("it has begun %d, with the requests %v", len(e.begun), e.requests)
	}
}

func TestSelectServices(t *testing.T) {
	for names, want := range map[string]int{"": 3, "web": 1, "a/db, Web,web": 2, "db": 0, "web,nothing": 0, ",": 0} {
		var all []judge.Service
		for _, key := range []string{"a/web", "a/db", "b/db"} {
			all = append(all, judge.Service{Key: key, Namespace: key[:1], Name: key[2:]})
		}
		if got, err := selectServices(all, names); len(got) != want || (err != nil) != (want == 0) {
			t.Errorf("%q selects %d: %v", names, len(got), err)
		}
	}
}

func TestInterruptionIsNoRefusal(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	p := protector{refusals: new(refusals), volumes: []api.Volume{{Claim: "data", Service: api.ServiceApp("home", "hass")}}}
	p.submit = func(context.Context, storage.Request) (api.AppPlan, error) {
		cancel()
		return api.AppPlan{}, ctx.Err()
	}
	result := p.run(ctx, []judge.Service{{Key: "hass", Protection: judge.Protection{Action: api.ProtectCopy, Claims: []string{"data"}}}})
	if why := p.refusals.recent()["hass"]; why != "" || !result.Services[0].Postponed {
		t.Errorf("it remembers %q, and answers %+v", why, result.Services)
	}
}
