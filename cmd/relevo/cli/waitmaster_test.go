package cli

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
)

func TestWaitForMaster(t *testing.T) {
	slow := func(age time.Duration) *api.Master {
		switch {
		case age < 90*time.Second:
			return &api.Master{Node: "n1", Term: 1, State: api.MasterStopping, API: "ok"}
		case age < 100*time.Second:
			return nil
		case age < 10*time.Minute:
			return &api.Master{Node: "n2", Term: 2, State: api.MasterStarting, API: "ok"} // of its last mastership
		}
		return &api.Master{Node: "n2", Term: 2, API: "ok"}
	}
	inTurn := func(age time.Duration) *api.Master {
		return &api.Master{Node: "n2", Term: 2 + uint64(age/(2*time.Minute)), State: api.MasterStarting}
	}
	for name, c := range map[string]struct {
		args   string
		master func(age time.Duration) *api.Master
		took   time.Duration
		works  bool
		says   string
	}{
		"a slow host":          {"", slow, 10 * time.Minute, true, "after 2m0s: n2 is to be master in term 2, and starts"},
		"--wait is a limit":    {"--wait 3m", slow, 3 * time.Minute, false, "after 15s: n1 gives term 1 back"},
		"nothing is under way": {"", func(time.Duration) *api.Master { return nil }, time.Minute, false, "no master"},
		"all fail in turn":     {"", inTurn, 5 * time.Minute, false, "term 3"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cmd := &cobra.Command{}
				w := addWaitFlag(cmd, time.Minute)
				if err := cmd.ParseFlags(strings.Fields(c.args)); err != nil || w.disabled() {
					t.Fatal(err, w.disabled())
				}
				var progress strings.Builder
				begin := time.Now()
				_, err := w.awaitMaster(t.Context(), func(context.Context) (api.Status, error) {
					return api.Status{Term: 1, Master: c.master(time.Since(begin)), Standbys: make([]api.Standby, 1)}, nil
				}, 1, &progress)
				if took := time.Since(begin); (err == nil) != c.works || (took-c.took).Abs() > time.Second || !strings.Contains(progress.String(), c.says) {
					t.Errorf("after %v: %v\n%s", took, err, &progress)
				}
			})
		})
	}
}

func TestWhyBack(t *testing.T) {
	earlier := api.Change{Term: 4, Holder: "n1", Previous: "n3", Reason: "no standby has everything, so n1 goes on: long ago"}
	for want, changes := range map[string][]api.Change{
		"n2 got term 5, and did not keep it (promotion failed: canary)": {
			{Term: 6, Holder: "n1", Previous: "n2", Reason: "promotion failed: canary"}, {Term: 5, Holder: "n2", Previous: "n1", Reason: "n2 has everything"}, earlier},
		"no standby had all the data (n2 is off; no other standby is there)": {
			{Term: 5, Holder: "n1", Previous: "n1", Reason: "switchover; no standby has everything, so n1 goes on: n2 is off\nno other standby is there"}, earlier},
		"the standby was not chosen (n2: not ready: its disk is full)": {
			{Term: 5, Holder: "n1", Previous: "n1", Reason: "n2 has everything", Notes: []string{"n1: ready", "n2: not ready: its disk is full"}}, earlier},
		"": {earlier},
	} {
		if got := whyOldMasterReturned(api.History{Changes: changes}, api.Plan{From: "n1", To: "n2"}, 4); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
