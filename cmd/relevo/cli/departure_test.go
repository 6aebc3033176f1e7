package cli

import (
	"bufio"
	"context"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/setup"
)

func TestDepartureWarnings(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may give orders")
	}
	status := okStatus()
	status.Problems = []api.Problem{{Code: api.CodeBoardLost, Case: api.CaseNeeded, Values: api.Values{Node: "n6"}}}
	apps := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		return api.Apps{Apps: []api.App{
			{Name: "gitea", State: api.AppRunning, Folder: "/data", Board: status.Node, CopyBoard: "n5"},
			{Name: "wiki", State: api.AppWaiting, Folder: "/data", Board: "n6", CopyBoard: "n7"},
			{Name: "photos", State: api.AppWaiting, Folder: "/data", Board: "n8"},
		}}, nil
	})
	env := map[string]string{"RELEVO_SOCKET": apitest.Serve(t, server.Config{Source: &fake{status: status}, Questions: []server.Question{apps}})}
	for _, tt := range []struct {
		args, warning string
	}{
		{"leave --yes", "relevo app move gitea"},
		{"remove n5 -y", "relevo app copy gitea --copy-on"},
		{"remove n6 -y", "relevo lost n6"},
		{"remove n7 -y", "only reachable copy of the application wiki"},
		{"remove n8 --force", "only data of the application photos"},
		{"remove n9", ""},
		{"token create --replace n6", "n6 may have the newest data"},
	} {
		code, out, errs := relevo(t, env, strings.Fields(tt.args)...)
		if code != 0 || out == "" || !strings.Contains(errs, tt.warning) {
			t.Errorf("relevo %s: exit %d\n%s%s", tt.args, code, out, errs)
		}
	}
	for _, args := range []string{"leave", "remove n5", "leave -o json"} {
		if code, out, errs := relevo(t, env, strings.Fields(args)...); code != ExitError || out != "" || !strings.Contains(errs, "add --yes") {
			t.Errorf("relevo %s without a terminal: exit %d\n%s%s", args, code, out, errs)
		}
	}
	client := api.NewClient(env["RELEVO_SOCKET"])
	defer client.Close()
	for reply, continues := range map[string]bool{"\n": false, "yes\n": true} {
		d := setup.Dialogue{In: bufio.NewReader(strings.NewReader(reply)), Out: io.Discard}
		if err := confirmDeparture(t.Context(), client, "", false, d); (err == nil) != continues {
			t.Errorf("after the reply %q: %v", reply, err)
		}
	}
}

func TestApplicationThatArrivesDuringTheQuestion(t *testing.T) {
	var asked atomic.Int32
	apps := server.Answer(api.PathApps, func(context.Context) (api.Apps, error) {
		all := []api.App{{Name: "gitea", State: api.AppRunning, Board: "n6", CopyBoard: "n5"}}
		if asked.Add(1) > 1 { // It has failed over.
			all[0].Board, all[0].CopyBoard = "n5", ""
		}
		return api.Apps{Apps: all}, nil
	})
	client := api.NewClient(apitest.Serve(t, server.Config{Source: &fake{status: okStatus()}, Questions: []server.Question{apps}}))
	defer client.Close()
	d := setup.Dialogue{In: bufio.NewReader(strings.NewReader("yes\n")), Out: io.Discard}
	if err := confirmDeparture(t.Context(), client, "n5", false, d); err == nil || !strings.Contains(err.Error(), "since the plan was shown") {
		t.Errorf("got %v", err)
	}
}
