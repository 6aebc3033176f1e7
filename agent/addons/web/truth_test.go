//go:build e2e

package web

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestPageGradesAsTheStatus: the overview has the agent's state, and says of a failed host only what the agent knows.
func TestPageGradesAsTheStatus(t *testing.T) {
	answers, now := crowd(3, 7), time.Now()
	// Gossip lists a dead host as alive for some seconds, and the history has its loss already.
	answers["history"] = api.History{Changes: []api.Change{}, Losses: []api.HostLoss{{Node: "pi2", At: now}}}
	c := openChanging(t, answers, nil)
	tone := func(want string) { c.Wait("document.querySelector('.verdict').classList[1] == '" + want + "'") }

	c.change(func() { c.status.State, c.status.Problems = api.StateOK, []api.Problem{} })
	tone("ok")
	c.See("The cluster is well.")
	c.See("Fridge\u2069 does not answer.")

	c.change(func() {
		c.status.State = api.StateCritical
		c.status.Problems = []api.Problem{{Code: api.CodeNoFailoverVoters, Severity: api.Critical, Values: api.Values{Node: "pi2"}}}
		c.status.Workloads = &api.WorkloadSummary{Total: 1, Running: 1, Affected: []api.WorkloadStatus{{Title: "wiki", State: api.WorkloadRunning, Incident: "pi2"}}}
		c.status.Fates = []api.Fate{{Node: "pi2", State: api.FateSilent, FailedAt: now}}
	})
	c.See("pi2 failed at")
	tone("critical")
	c.Miss("is back")
	c.change(func() { c.status.Fates[0].State = api.FateBack })
	c.See("and is back.")

	c.change(func() { // Others are down for a drain, which raises no alarm yet.
		c.status.Workloads = &api.WorkloadSummary{Total: 8, Running: 4, Affected: []api.WorkloadStatus{{Title: "wiki", State: api.WorkloadImpaired, Incident: "pi2"}}}
	})
	c.See("Only 4 of 8 services run.")
}

// TestPageOfAHostThatIsOff: its last readings have their age, and mDNS's caches do not list its services again.
func TestPageOfAHostThatIsOff(t *testing.T) {
	answers := crowd(3, 7)
	album := api.Service{Name: "Album", Type: "_http._tcp", Node: "pi2", Addresses: []string{"192.0.2.2"}, Port: 80, Origin: "file"}
	own, browsed := []api.Service{album}, []api.Service{}
	var c *changing
	opened := make(chan struct{})
	serve := func(list *[]api.Service) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			select {
			case <-opened:
				c.change(func() { answer(w, http.StatusOK, api.Services{Services: *list}) })
			default:
				answer(w, http.StatusOK, api.Services{Services: []api.Service{album}})
			}
		}
	}
	answers["services"], answers["services?browse"] = serve(&own), serve(&browsed)
	for i, n := range answers["health"].(api.Health).Nodes {
		n.Report.At = time.Now().Add(-time.Duration(i%2) * time.Minute)
	}
	c = openChanging(t, answers, nil)
	close(opened)
	c.See("Album")
	c.change(func() {
		cached := album
		cached.Origin, cached.Node = "browsed", ""
		own, browsed = []api.Service{}, []api.Service{cached, {Name: "Printer", Type: "_ipp._tcp", Addresses: []string{}, Origin: "browsed"}}
		c.status.Problems = []api.Problem{{Code: api.CodeBoardSilent, Values: api.Values{Node: "pi2"}}}
	})
	c.Press("Services")
	c.See("Printer")
	c.See("Does not answer")
	if times := c.Eval("document.body.innerText.match(/Album/g).length"); times != "1" {
		t.Errorf("the album is listed %s times", times)
	}
	c.Press("Hosts")
	c.Wait("/These readings were taken \\d+ minutes? ago.*Does not answer/s.test(document.getElementById('board-pi2')?.innerText)")
	c.Wait("!document.getElementById('board-pi1').innerText.includes('These readings')")
	c.Inspect("host-off")
}

func TestPageNamesTheGapsOfEvents(t *testing.T) {
	answers, now := crowd(3, 7), time.Now()
	answers["history"] = api.History{
		Changes: []api.Change{},
		Moves:   []api.Move{{Name: "gitea", At: now, From: "pi3", To: "pi2", Kind: api.MoveRestore, Copied: now}},
		Gaps:    []api.Gap{{Part: api.PartLosses}},
	}
	answers["history/events"] = api.Happenings{Events: []api.Happening{}, Since: now, Gaps: []api.Gap{{Part: api.PartEvents}}}
	b, _, _ := open(t, answers)
	b.Press("Events")
	b.See("Without a master, the moves and failovers of services are missing here.")
	b.See("Too few hosts answer, so the newest events may be missing.")
	b.See("gitea\u2069 was restored on pi2.")
	b.Inspect("event-gaps")
}

func TestPageFollowsABackup(t *testing.T) {
	answers := crowd(3, 7)
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{{Code: api.CodeBackupOld, Values: api.Values{Node: "pi3"}}}
	newest := api.Backup{At: time.Now(), Bytes: 2e6, DataBytes: 40e6, WithoutData: []string{"gitea", "b", "c", "d", "last"}, Uncopied: []string{"grafana"}}
	status.Backups = []api.BackupWriter{{Node: "pi3", Folder: "/media/usb", Newest: &newest}}
	answers["status"] = status
	var c *changing
	var asked api.BackupRequest
	c = openChanging(t, answers, func(o api.Order) api.Done {
		asked = api.BackupRequest{ID: asked.ID + "x", Node: "pi3", Applications: o.Applications, Outcome: api.BackupRunning}
		c.status.Backups[0].Request = &asked
		return api.Done{Backup: new(asked)}
	})
	c.has(".edge button", "Back up now")
	c.See("It lacks the data of \u2068gitea")
	c.See("and \u2068last")
	c.See("It lacks the unprotected data of \u2068grafana")
	c.See("42 MB on pi3")
	for _, tt := range []struct {
		button, badge string
		outcome       api.BackupOutcome
	}{
		{"Back up now", "Failed", api.BackupTestFailed},
		{"Include the services’ data", "Done", api.BackupGood},
	} {
		c.Press(tt.button + ": pi3")
		c.Press(tt.button)
		c.ordered("backup pi3 null")
		c.Wait("document.querySelector('dialog .badge')?.textContent == 'Under way'")
		c.change(func() {
			if asked.Applications != (tt.outcome == api.BackupGood) {
				t.Errorf("%s has asked for %+v", tt.button, asked)
			}
			asked.Outcome = tt.outcome
		})
		c.Wait("document.querySelector('dialog .badge').textContent == '" + tt.badge + "'")
		c.Press("Close")
	}

	c.change(func() { c.status.Backups[0].Missing = api.WriterAway })
	c.See("pi3 writes none now.")
	c.Miss("Back up now")
	c.Inspect("backup-missing")
}

// TestPageWithoutAMasterSaysEachThingOnce has a standby that lacks writes of the lost master, and then a takeover.
func TestPageWithoutAMasterSaysEachThingOnce(t *testing.T) {
	answers, _ := household()
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{} })
	c.change(func() {
		c.status.Master = &api.Master{Node: "pi1", State: api.MasterUnknown}
		c.status.Problems = []api.Problem{
			{Code: api.CodeMasterSilent, Case: api.CaseBehind, Severity: api.Critical, Values: api.Values{Node: "pi1", Other: "pi2"}},
			{Code: api.CodeNoFailoverUnready, Case: api.CaseBehind, Severity: api.Critical, Values: api.Values{Node: "pi2", Other: "pi2"}},
			{Code: api.CodeStandbyUnready, Case: api.CaseBehind, Values: api.Values{Node: "pi2", Other: "pi2"}},
			{Code: api.CodeNoFailoverSwitchOn, Severity: api.Critical, Values: api.Values{Node: "pi1, pi3"}},
			{Code: api.CodeBoardLost, Values: api.Values{Node: "pi3"}},
		}
	})
	c.See("The master, pi1, does not answer.")
	c.has("h1", "Waiting for pi1, so that no write is lost.")
	if n := c.Eval("document.body.innerText.split('What to do:').length - 1"); n != "2" {
		t.Errorf("the page advises %s times on two hosts", n)
	}
	c.Inspect("awaits")

	c.change(func() {
		c.status.Master = &api.Master{Node: "pi2", State: api.MasterStarting}
		c.status.Problems = []api.Problem{
			{Code: api.CodeMasterChanging, Passes: true, Values: api.Values{Node: "pi2"}},
			{Code: api.CodeBoardLost, Values: api.Values{Node: "pi1"}},
		}
	})
	c.See("Wait a little")
	c.has("section:has([data-codes=master-changing]) > h2", "Under way")
	c.has("section:has([data-codes=board-lost]) > h2", "Needs a person")
}
