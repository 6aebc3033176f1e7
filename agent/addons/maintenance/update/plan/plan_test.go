package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	deployplan "relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/api"
)

const old, next = "v1.35.9+k3s1", "v1.36.10+k3s1"

// shelf has the master a, the standbys b and c, and the worker d.
func shelf(change func(a, b, c, d *Board)) Cluster {
	c := Cluster{Here: "d", Now: time.Unix(1e9, 0)}
	for i, role := range []api.Role{api.RoleMaster, api.RoleStandby, api.RoleStandby, api.RoleMember} {
		c.Boards = append(c.Boards, Board{Node: "abcd"[i : i+1], Role: role, Voter: i < 3, Machine: "aarch64", BacksUp: i == 3, K3s: old})
	}
	if change != nil {
		change(&c.Boards[0], &c.Boards[1], &c.Boards[2], &c.Boards[3])
	}
	return c
}

// text has a plan's stages between bars, and then its remarks.
func text(j api.Job) (out string) {
	for i, s := range j.Steps {
		switch name := s.Name[strings.Index(s.Name, "-")+1:]; {
		case i > 0 && s.Stage != j.Steps[i-1].Stage:
			out += " | " + s.Node + ":" + name
		case i > 0 && s.Node == j.Steps[i-1].Node:
			out += "," + name
		default:
			out += " " + s.Node + ":" + name
		}
	}
	return out + fmt.Sprint(" ", j.Obstacles, j.Warnings)
}

func TestPlans(t *testing.T) {
	update := func(change func(a, b, c, d *Board)) api.Job {
		return Update(shelf(change), api.UpdateSpec{}, time.Time{})
	}
	upgrade := func(version string, change func(a, b, c, d *Board)) api.Job {
		return Upgrade(shelf(change), api.UpdateSpec{}, api.K3sSource{}, deployplan.Release{Version: version}, "")
	}
	renewal := func(change func(a, b, c, d *Board)) api.Job { return Renewal(shelf(change)) }
	late := time.Unix(1e9, 0).Add(renewAlone - 1)
	soon, rest := time.Unix(1e9, 0).Add(RenewBefore-1), "replace,restart,node,check"
	for name, c := range map[string]struct {
		api.Job
		want string
	}{
		"the master is last":    {update(nil), "d:fetch b:fetch c:fetch a:fetch | d:install,reboot,check | b:install,reboot,check | c:install,reboot,check | a:install,reboot,check [] []"},
		"it goes on":            {update(func(_, _, c, _ *Board) { c.Unfinished = true }), "a:fetch | c:install"},
		"a board is silent":     {update(func(_, b, _, _ *Board) { b.SkipReason, b.Unreachable = "x", true }), " [b does not answer"},
		"the master is skipped": {update(func(a, _, _, _ *Board) { a.SkipReason = "upgrade it" }), " [a: upgrade it]"},
		"half an upgrade":       {update(func(_, b, _, _ *Board) { b.Upgrading = true }), " [an upgrade of k3s has stopped on b"},
		"certificates":          {update(func(a, b, _, _ *Board) { a.Expiry, b.Expiry = soon, soon.Add(2) }), "b:install,reboot,check | c:install,reboot,check | a:install,reboot,renew,check"},
		"and a wrong clock":     {update(func(a, _, _, _ *Board) { a.Expiry, a.ClockSkewed = soon, true }), "a:install,reboot,check [] [the certificates"},
		"a renewal":             {renewal(func(a, b, c, d *Board) { a.Expiry, b.Expiry, c.Unreachable, d.Expiry = late, soon, true, late }), " a:renew,check | d:renew,check []"},
		"in half an upgrade":    {renewal(func(a, b, _, _ *Board) { a.Expiry, b.Upgrading = late, true }), " [an upgrade of k3s has stopped"},
		"none that helps": {renewal(func(a, b, c, _ *Board) {
			a.Expiry, a.ClockSkewed, b.Expiry, c.Upgrading = late, true, time.Unix(1, 0), true
		}), "^ [] []"},
		"one voter":           {update(func(_, b, c, _ *Board) { b.Voter, c.Voter = false, false }), "fewer than three voters"},
		"no standby":          {update(func(_, b, c, _ *Board) { b.Role, c.Role = api.RoleMember, api.RoleMember }), "API is away while a restarts"},
		"one reboot":          {Reboots(shelf(func(_, _, _, d *Board) { d.Unreachable = true }), api.UpdateSpec{}, "B"), " b:reboot,check [] []"},
		"of nobody":           {Reboots(shelf(nil), api.UpdateSpec{}, "e"), `"e" is no member`},
		"an upgrade":          {upgrade(next, nil), "d:backup,download | d:fetch b:fetch c:fetch a:fetch | b:replace,rehearse | c:replace | b:switchover | a:" + rest + " | c:" + rest + " | b:" + rest + " | d:" + rest + " | d:finish"},
		"before a switchover": {upgrade(next, func(_, _, c, _ *Board) { c.K3s = next }), "c:replace,rehearse | b:replace | c:switchover"},
		"after it":            {upgrade(next, func(a, b, c, _ *Board) { a.K3s, b.K3s, c.K3s, c.Unfinished = next, next, next, true }), " d:download | d:fetch | d:" + rest + " | c:" + rest + " | c:finish d:finish []"},
		"half an update":      {upgrade(old, func(_, b, _, _ *Board) { b.Unfinished = true }), " [an update has stopped on b"},
		"a voter is off":      {Reboots(shelf(func(_, _, c, _ *Board) { c.Unreachable = true }), api.UpdateSpec{}, "b"), "[] [the voter c"},
		"no backup":           {upgrade(next, func(_, _, _, d *Board) { d.BacksUp = false }), "add --no-backup"},
		"nothing to do":       {upgrade(old, nil), "^ [] []"},
		"too far":             {upgrade("v1.37.0+k3s1", nil), "type `sudo relevo upgrade k3s v1.36` first"},
		"for one worker":      {upgrade(next, func(_, _, _, d *Board) { d.K3s = "v1.34.1+k3s1" }), "would skip a minor"},
		"back":                {upgrade("v1.35.8+k3s2", nil), "cannot go back"},
		"kubeadm":             {upgrade("", func(a, _, _, _ *Board) { a.Kubeadm = true }), "kubeadm upgrade plan"},
	} {
		if got := "^" + text(c.Job); !strings.Contains(got, c.want) || len(c.Obstacles) > 0 && len(c.Steps) > 0 {
			t.Errorf("%s:\n got%s\nwant %s", name, got, c.want)
		}
	}
}

func TestVersionToTake(t *testing.T) {
	got := fmt.Sprintf("%q", []string{shelf(nil).PendingVersion(), shelf(func(_, b, _, _ *Board) { b.K3s = next }).PendingVersion(), shelf(func(a, _, _, _ *Board) { a.K3s = next }).PendingVersion(),
		shelf(nil).NextChannel(next), shelf(nil).NextChannel("v1.38.1+k3s1"), shelf(nil).NextChannel("v1.34.1+k3s1")})
	if want := fmt.Sprintf("%q", []string{"", next, next, "", "v1.36", "v1.35"}); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRebootWarnsOfServiceThatStartsEmpty(t *testing.T) {
	c := shelf(func(_, _, _, _ *Board) {})
	c.Workloads = []api.WorkloadStatus{
		{Title: "nodered", Hosts: []string{"a"}, Forecast: api.Forecast{StartsEmpty: true}},
		{Title: "wiki", Hosts: []string{"a"}},
	}
	for host, want := range map[string]int{"": 1, "a": 1, "b": 0} {
		warnings := strings.Join(Reboots(c, api.UpdateSpec{}, host).Warnings, "\n")
		if strings.Count(warnings, "nodered stays with the data") != want || strings.Contains(warnings, "wiki") {
			t.Errorf("the reboot of %q has the warnings %q", host, warnings)
		}
	}
}

// TestConfirmedPlanKeepsItsPromises: a confirmed order plans without forecasts, and fails only for a service that was to move.
func TestConfirmedPlanKeepsItsPromises(t *testing.T) {
	c := shelf(nil)
	confirmed := Reboots(c, api.UpdateSpec{}, "b")
	pinned := api.Departure{Name: "zigbee", From: "b", Why: "c lacks its stick"}
	c.Services = []api.Departure{{Name: "wiki", From: "b", To: "c"}, pinned, {Name: "slow", From: "b"}}
	hash, promises := CutPromises(WithPromises(Reboots(c, api.UpdateSpec{}, "b")).Digest)
	if hash != confirmed.Digest {
		t.Errorf("the plan has the digest %s, and its order %s", hash, confirmed.Digest)
	}
	if err := promises.Check([]api.Departure{pinned, {Name: "wiki", From: "b", Why: "c is off"}}); err == nil || !strings.Contains(err.Error(), "wiki") {
		t.Errorf("a service that was to move would be down, and the order gets %v", err)
	}
	for _, harmless := range []api.Departure{pinned, {Name: "wiki", From: "b", To: "d"}, {Name: "wiki", From: "b"}, {Name: "slow", From: "b", Why: "c is off"}} {
		if err := promises.Check([]api.Departure{harmless}); err != nil {
			t.Errorf("%+v withdraws the plan: %v", harmless, err)
		}
	}
}
