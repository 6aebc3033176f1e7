package command

import (
	"bufio"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
)

// protectingAgent plans a failover for each name, and has an edit for one more service.
type protectingAgent struct{ clitest.Echo }

func (a protectingAgent) Do(ctx context.Context, o api.Order) (api.Done, error) {
	if o.Verb != api.VerbWorkloadsProtect || o.To == "planless" {
		return a.Echo.Do(ctx, o)
	}
	edit := &api.Edit{Text: "unpin it", Commands: []string{"kubectl patch"}}
	plan := &api.ProtectionPlan{Services: []api.ServicePlan{{Title: "pinned", Action: api.ProtectNothing, Edit: edit}}}
	for name := range strings.FieldsFuncSeq(o.To, func(r rune) bool { return r == ',' }) {
		plan.Services = append(plan.Services, api.ServicePlan{Title: name, App: name, Action: api.ProtectFailover, CopyHost: "n3", Price: []string{"it costs"}})
	}
	return api.Done{Protection: plan}, nil
}

func TestWorkloadsOrders(t *testing.T) {
	list := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		return api.Apps{Apps: []api.App{{Name: "good", CopyBoard: "n3", AutoFailover: new(api.AutoFailover)}, {Name: "bad", Failed: &api.AppFailure{Why: "no room"}}}}, nil
	})
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: protectingAgent{}, Questions: []server.Question{list}})}
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"protect", cli.ExitUsage, "either --all"},
		{"protect good --all", cli.ExitUsage, "either --all"},
		{"protect --all", cli.ExitOK, "pinned: unpin it\n  kubectl patch\n"},
		{"protect bad good --dry-run", cli.ExitOK, "good: it costs"},
		{"protect good -y", cli.ExitOK, "good: copied to n3"},
		{"protect bad good -y", cli.ExitError, "bad: not possible: no room\ngood: copied to n3"},
		{"protect planless", cli.ExitError, "without a plan"},
		{"accept-loss", cli.ExitOK, "to= "},
		{"accept-loss web", cli.ExitOK, "to=web "},
	} {
		code, out, errs := clitest.Run(t, clitest.With(NewWorkloadsCommand), env, strings.Fields("workloads "+c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.want) {
			t.Errorf("%s: %d, %q, %q", c.args, code, out, errs)
		}
	}
}

func TestNoEditsAreAnnouncedWithoutCommands(t *testing.T) {
	for announced, edit := range map[bool]*api.Edit{true: {Text: "unpin it", Commands: []string{"kubectl patch"}}, false: {Text: "switch n2 on"}} {
		var p cli.Printer
		showEdits(&p, &api.ProtectionPlan{Services: []api.ServicePlan{{Title: "wiki", Edit: edit}}})
		if out := p.String(); strings.Contains(out, "manifests") != announced || !strings.Contains(out, edit.Text) {
			t.Errorf("it prints %q", out)
		}
	}
}

func TestQuestionOfAutoFailover(t *testing.T) {
	plan := &api.ProtectionPlan{LeastWait: 25, Services: []api.ServicePlan{{Title: "wiki", MayFailOver: true}, {Title: "pinned"}}}
	for typed, want := range map[string]string{"\n": "waits", "1\n": "waits", "yes\n2\n": "after 5m", "3\n": "after ", "": "fails"} {
		var spec api.AppSpec
		var out strings.Builder
		got := "waits"
		if askAutoFailover(setup.Dialogue{In: bufio.NewReader(strings.NewReader(typed)), Out: &out}, plan, &spec) != nil {
			got = "fails"
		} else if spec.AutoFailover != nil {
			got = "after " + spec.FailoverWait
		}
		if got != want || !strings.Contains(out.String(), "host of wiki is lost") || !strings.Contains(out.String(), "after 25 s") {
			t.Errorf("%q: it %s, after the question %q", typed, got, &out)
		}
	}
}

// interruptedAgent loses the answer to the first order, which begins a, and runs out of time before c in the second.
type interruptedAgent struct {
	clitest.Echo
	orders *atomic.Int32
}

func (a interruptedAgent) Do(_ context.Context, o api.Order) (api.Done, error) {
	var lines []api.ServicePlan
	for _, name := range []string{"a", "b", "c"} {
		lines = append(lines, api.ServicePlan{Title: name, App: name, Action: api.ProtectCopy})
	}
	if !o.DryRun {
		switch a.orders.Add(1) {
		case 1:
			return api.Done{}, errors.New("the master does not answer")
		case 2:
			lines[2] = api.ServicePlan{Title: "c", Action: api.ProtectRefused, Postponed: true}
		default:
			lines[1] = api.ServicePlan{Title: "b", Action: api.ProtectNothing}
		}
		lines[0] = api.ServicePlan{Title: "a", Action: api.ProtectNothing}
	}
	return api.Done{Protection: &api.ProtectionPlan{Services: lines}}, nil
}

func TestProtectionContinues(t *testing.T) {
	agent := interruptedAgent{orders: new(atomic.Int32)}
	var looks atomic.Int32
	list := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		all := []api.App{{Name: "a", CopyBoard: "n3"}, {Name: "b", CopyBoard: "n3"}, {Name: "c", CopyBoard: "n3"}}
		if looks.Add(1) == 1 {
			all[2].Work = &api.AppWork{Verb: api.VerbVolumeProtect, Step: "copy"}
		}
		return api.Apps{Apps: all}, nil
	})
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: agent, Questions: []server.Question{list}})}
	code, out, errs := clitest.Run(t, clitest.With(NewWorkloadsCommand), env, "workloads", "protect", "--all", "-y")
	if code != cli.ExitOK || agent.orders.Load() != 3 || !strings.Contains(out, api.SomeOf([]string{"a", "b", "c"})+": copied to n3") ||
		!strings.Contains(errs, "2 of 3 are protected; c: protect") {
		t.Errorf("%d, after %d orders: %q, %q", code, agent.orders.Load(), out, errs)
	}
}

func TestListsOfASlowAPI(t *testing.T) {
	asOf := time.Now().Add(-time.Hour)
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: clitest.Echo{}, Questions: []server.Question{
		server.Answer(api.PathWorkloads, func(context.Context) (api.Workloads, error) { return api.Workloads{AsOf: asOf}, nil }),
		server.Answer(api.PathApps, func(context.Context) (api.Apps, error) { return api.Apps{AsOf: asOf}, nil }),
		server.Answer(api.PathVolumes, func(context.Context) (api.Volumes, error) { return api.Volumes{}, errors.New("too slow") }),
	}})}
	if _, out, _ := clitest.Run(t, clitest.With(NewWorkloadsCommand), env, "workloads"); strings.Count(out, "Warning: ") != 1 {
		t.Errorf("an old list is %q", out)
	}
	for _, verb := range []string{"protect", "restore"} {
		code, _, errs := clitest.Run(t, clitest.With(NewVolumeCommand), env, "volume", verb, "wiki", "-y")
		if code != cli.ExitError || !strings.Contains(errs, "too slow") {
			t.Errorf("%s without a list: %d, %q", verb, code, errs)
		}
	}
}

// planningAgent plans an automatic failover for each record but that of the namespace pinned.
type planningAgent struct{ clitest.Echo }

func (planningAgent) Do(_ context.Context, o api.Order) (api.Done, error) {
	plan := &api.AppPlan{AutoFailover: &api.AutoFailover{Wait: 25}}
	if o.To == "ns.pinned" {
		plan.Obstacles = []string{"it cannot fail over by itself"}
	}
	return api.Done{App: plan}, nil
}

func TestVolumeProtectAsksTheSameQuestion(t *testing.T) {
	list := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		return api.Apps{Namespaces: []api.App{{Name: "ns.automatic", AutoFailover: new(api.AutoFailover)}}}, nil
	})
	c := api.NewClient(apitest.Serve(t, server.Config{Source: planningAgent{}, Questions: []server.Question{list}}))
	defer c.Close()
	for name, asks := range map[string]bool{"ns.wiki": true, "ns.pinned": false, "ns.automatic": false} {
		var out strings.Builder
		order := api.Order{Verb: api.VerbVolumeProtect, To: name, App: &api.AppSpec{}}
		err := askBeforeVolumeProtect(t.Context(), setup.Dialogue{In: bufio.NewReader(strings.NewReader("2\n")), Out: &out}, c, []api.Order{order})
		if err != nil || strings.Contains(out.String(), "after 25 s") != asks || (order.App.FailoverWait == patientWait) != asks {
			t.Errorf("%s: %+v after the question %q (%v)", name, order.App, &out, err)
		}
	}
}
