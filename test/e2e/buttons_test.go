//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
)

// buttonLab is a cluster with the web UI of one host in a browser.
type buttonLab struct {
	*bareCluster
	page    *browser.Browser
	console *node
}

// TestButtons presses the buttons that no other test presses against a real agent, and checks the effect of each.
// The others are in TestUse, TestShortWalks, TestDeploy, TestUpdate, TestBackup and TestWorkloads.
func TestButtons(t *testing.T) {
	t.Parallel()
	c := newWikiCluster(t)
	c.endRehearsals(t)
	l := buttonLab{bareCluster: c, console: c.nodes[3], page: c.openPage(t, c.nodes[3])}
	l.alerts(t)
	l.volumes(t)
	l.applications(t)
	l.maintenance(t)
}

// confirm presses the button of a thing, then the one of the same name in its dialog, and waits until that has closed.
func (l buttonLab) confirm(t *testing.T, button, thing string) {
	t.Helper()
	t.Log(button, thing)
	l.page.Wait(`document.querySelectorAll('.app details').forEach(e => e.open = true) ?? document.querySelector('[aria-label="` + button + ": " + thing + `"]')`)
	l.page.Press(button + ": " + thing)
	l.page.Press(button)
	l.page.Wait("!document.querySelector('dialog[open]')")
}

// finish presses the last button of a dialog, and closes that when it shows a text.
func (l buttonLab) finish(button, result string) {
	l.page.Press(button)
	// The page behind the dialog may have the same text, such as "Done" for each host of a deployment.
	l.page.Wait(fmt.Sprintf("document.querySelector('dialog[open]')?.innerText.includes(%q)", result))
	l.page.Press("Close")
}

func (l buttonLab) alerts(t *testing.T) {
	in := l.addTargetOnPage(t, l.page)
	l.finish("Send a test", "Test accepted")
	if tests := slices.DeleteFunc(notificationsIn(t, in), func(n api.Notification) bool { return n.State != api.AlertTest }); len(tests) != 2 {
		t.Errorf("the target has got %d tests", len(tests))
	}
	l.page.Press("Remove the target")
	l.finish("Remove the target", "Done")
	l.console.types(t, "notify list -o json", 0, `"targets": []`)
}

func (l buttonLab) volumes(t *testing.T) {
	idle := func(what string, is func(api.App) bool) api.App {
		t.Helper()
		return l.console.waitProtected(t, what, func(a api.App) bool { return a.State == api.AppRunning && a.CopyBoard != "" && is(a) })
	}
	l.waitWiki(t, "")
	l.nodes[1].writeWiki(t, storagePath, "first")
	openService(l.page, "wiki")
	l.confirm(t, "Protect", "wiki")
	second := l.node(idle("its first copy", func(a api.App) bool { return a.AutoFailover == nil }).CopyBoard)
	l.page.See("Copied every minute.")
	l.console.repeat(t, "volume copy wiki --every 1h", whileVolumeIsBusy) // No copy is to have the mistake below.
	l.confirm(t, "Move", "wiki")
	idle("its move", func(a api.App) bool { return a.Board == second.Name })
	l.waitWiki(t, "first")
	second.writeWiki(t, serviceDir+"/data", "a mistake")
	l.waitWiki(t, "a mistake")
	l.confirm(t, "Restore", "wiki")
	idle("its restore", func(a api.App) bool { return a.Board == "n2" && len(a.AsideOn) > 0 })
	l.waitWiki(t, "first")
	l.page.See("n2 · restored ")
	l.confirm(t, "Delete the former data", "wiki")
	idle("the deletion of its former data", func(a api.App) bool { return len(a.AsideOn) == 0 })
	second.must(t, "! ls -d "+serviceDir+"/aside-*")
	l.page.Press("Automatic failover: wiki")
	l.page.Type("Start from the copy without a person", " ")
	l.page.Press("Automatic failover")
	l.page.Wait("!document.querySelector('dialog[open]') || document.querySelector('dialog .note.main')")
	if l.page.Eval("document.querySelector('dialog').open") == "true" { // The choice has changed the plan.
		l.page.Press("Automatic failover")
		l.page.Wait("!document.querySelector('dialog[open]')")
	}
	idle("automatic failover", func(a api.App) bool { return a.AutoFailover != nil && a.AutoFailover.Ready })
	l.confirm(t, "Stop protecting", "wiki")
	l.console.waitPrints(t, "relevo volume", "no, accepted")
	l.waitWiki(t, "first")
}

func (l buttonLab) applications(t *testing.T) {
	const title = "Notes"
	reach := func(state api.AppState, version string) api.App {
		t.Helper()
		return l.console.waitAppIs(t, "notes", string(state)+" "+version, func(a api.App) bool { return a.State == state && a.Version == version })
	}
	release := func(version, edit string) {
		l.console.must(t, `cd /etc/relevo/apps/notes; sed -i 's/^version:.*/version: "`+version+`"/' app.yaml; sed -i '`+edit+`' manifests.yaml`)
	}
	l.console.putNotes(t, "notes")
	release("1", "")
	l.page.Press("Applications")
	l.page.Press("Install: " + title)
	l.finish("Install", "It is shown only once.")
	first := reach(api.AppRunning, "1").Board
	l.page.Press("Log: " + title)
	l.finish("Refresh", "listening on 8080")
	l.confirm(t, "Stop", title)
	reach(api.AppStopped, "1")
	l.confirm(t, "Start", title)
	reach(api.AppRunning, "1")
	l.confirm(t, "Move", title)
	host := l.node(reach(api.AppRunning, "1").Board)
	if host.Name == first {
		t.Error("it is still on " + first)
	}
	release("2", "")
	l.confirm(t, "Update", title)
	reach(api.AppRunning, "2")

	release("3", "s/periodSeconds:/initialDelaySeconds: 600, &/")
	l.confirm(t, "Update", title)
	l.page.Press("Cancel: " + title)
	l.page.Press("Stop this work")
	reach(api.AppRunning, "2")

	l.confirm(t, "Remove", title)
	reach(api.AppRemoved, "3") // A removed one shows what an install would bring.
	host.must(t, "test -d "+notesData)
	l.confirm(t, "Delete data", title)
	host.waitPrints(t, "test -d "+notesData+" || echo gone", "gone")
}

func (l buttonLab) maintenance(t *testing.T) {
	l.page.Press("Overview")
	l.page.Press("Acknowledge failovers")
	l.finish("Acknowledge failovers", "Done")
	l.console.types(t, "history --audit", 0, "acknowledge - done")

	publishDoor(t, l.installDoor(t), 2, "while [ ! -e /etc/door.go ]; do sleep 1; done")
	l.page.Press("Update the hosts")
	l.page.Press("Update the hosts")
	l.page.Press("Stop this work")
	l.finish("Stop this work", "Done")
	l.each(t, "touch /etc/door.go")
	if job := l.console.waitJob(t); job.State != api.JobFailed {
		t.Errorf("the update is %s", job.State)
	}

	l.powerOff(l.nodes[2])
	l.page.Press("Hosts")
	l.page.Wait("document.querySelectorAll('details').forEach(e => e.open = true) ?? document.querySelector('[aria-label=\"Remove: n3\"]')")
	l.page.Eval("import('/cluster.js').then(m => { window.cluster = m })")
	l.page.Wait("cluster.known.members.members.some(m => m.status == 'failed')")
	l.page.Press("Remove: n3")
	l.finish("Remove n3", "Done")
	l.console.waitPrints(t, "relevo members | grep ^n3 || echo gone", "gone")

	l.page.Press("Overview")
	l.page.Press("Rehearse")
	l.page.Press("Rehearse")
	l.page.Wait("document.querySelector('dialog .badge.ok')")
	l.console.waitPrints(t, "relevo status || true", "last rehearsed")
}
