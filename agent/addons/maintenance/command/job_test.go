package command

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
)

func TestStatusShowsItsOwnJob(t *testing.T) {
	for _, c := range []struct {
		command string
		state   api.JobState
		says    string
		code    int
	}{
		{"deploy", api.JobFailed, "Failed: no room", cli.ExitDegraded},
		{"update", api.JobFailed, "No update runs", cli.ExitOK},
		{"vip", api.JobDone, "No change of the virtual IP runs", cli.ExitOK},
		{"update", api.JobRunning, "has begun a deploy", cli.ExitOK}, // It keeps an update from beginning.
	} {
		last := server.Answer(api.PathJob, func(context.Context) (api.Jobs, error) {
			return api.Jobs{Job: &api.Job{Verb: api.VerbDeploy, State: c.state, Error: "no room"}}, nil
		})
		env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: specEcho{}, Questions: []server.Question{last}})}
		code, out, stderr := clitest.Run(t, clitest.With(NewDeployCommand, NewUpdateCommand, NewVIPCommand), env, c.command, "status")
		if code != c.code || !strings.Contains(out, c.says) {
			t.Errorf("%+v: exit code %d\n%s%s", c, code, out, stderr)
		}
	}
}

// TestPromotionIsAChange: a demoted standby has all but the keys.
func TestPromotionIsAChange(t *testing.T) {
	vip := netip.MustParsePrefix("192.0.2.250/24")
	candidate := func(node string) plan.Board {
		return plan.Board{Node: node, Name: node, Version: "v1.36.3+k3s1", ServerUnit: true, AgentUnit: true, CA: "ours", Candidate: true, Standby: true,
			VIP: vip, Joins: vip.Addr().String(), Memory: 4 << 30, Networks: []netip.Prefix{vip}}
	}
	master, demoted := candidate("pi1"), candidate("pi2")
	master.Server, master.API = true, &plan.APIFacts{Advertised: []netip.Addr{vip.Addr()}}
	demoted.Member = true
	cluster := plan.Cluster{Here: "pi1", Master: "pi1", Served: true, Boards: []plan.Board{master, demoted}}
	job := plan.Cast(cluster, api.DeploySpec{Standbys: []string{"pi2"}}).Job(plan.Release{}, vip)
	p := new(cli.Printer)
	showPlan(p, job.Public())
	if text := strings.Join(strings.Fields(p.String()), " "); !strings.Contains(text, "pi1 master no") || !strings.Contains(text, "pi2 standby yes") {
		t.Error(p.String())
	}
}

func TestSilentHostMayLackSomething(t *testing.T) {
	vip := netip.MustParsePrefix("192.0.2.250/24")
	master := plan.Board{Node: "pi1", Name: "pi1", Version: "v1.36.3+k3s1", ServerUnit: true, AgentUnit: true, CA: "ours", Candidate: true, Standby: true, Server: true,
		VIP: vip, Joins: vip.Addr().String(), Memory: 4 << 30, Networks: []netip.Prefix{vip}, API: &plan.APIFacts{Advertised: []netip.Addr{vip.Addr()}}}
	silent := plan.Board{Node: "pi2", Absent: "it does not answer", Silent: true}
	cluster := plan.Cluster{Here: "pi1", Master: "pi1", Served: true, Boards: []plan.Board{master, silent}}
	p := new(cli.Printer)
	showPlan(p, plan.Cast(cluster, api.DeploySpec{}).Job(plan.Release{}, vip).Public())
	if text := p.String(); strings.Contains(text, "Nothing is missing") || !strings.Contains(text, "Switch the others on") {
		t.Error(text)
	}
}
