//go:build e2e

package web

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestPageTellsWhatHappened has the answers after failovers, from agents of several releases.
func TestPageTellsWhatHappened(t *testing.T) {
	answers, now := crowd(5, 7), time.Now()
	answers["history"] = api.History{Changes: []api.Change{
		{Term: 5, Holder: "pi1", Previous: "pi2", Automatic: true, At: now, FailedAt: now.Add(-8 * time.Second), ServedAt: now.Add(4 * time.Second), Lossless: true},
		{Term: 4, Holder: "pi2", Previous: "pi5", Automatic: true, At: now.Add(-time.Hour), Released: true, ServedAt: now.Add(-time.Hour)},
		{Term: 3, Holder: "pi5", Previous: "pi4", Automatic: true, At: now.Add(-2 * time.Hour)},
		{Term: 2, Holder: "pi4", Previous: "pi3", Automatic: true, At: now.Add(-48 * time.Hour)},
	}}
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{}
	answers["status"] = status
	b, _, _ := open(t, answers)
	b.Wait(`/pi2 failed .*at \d+:\d\d.*\. pi1 took over after 12\ss\. Nothing was lost/.test(document.body.innerText)`)
	b.See("pi2 took over. The last changes in Kubernetes may be missing: sudo relevo diff-lost on pi5 tells.")
	b.See("pi5 was chosen to take over.\n")
	b.Miss("pi3 was found")
	b.See("Fridge\u2069 does not answer.")
	b.Press("All events")
	b.See("The board pi2 stopped answering.")
	b.Miss("pause")
	b.See("pi3 was found to have failed on ")
}
