package legacy

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// The sentences in this file are from the sources of the releases. Of two wordings, the first is that of 87a51ce, and
// the second that of 5873bf5 and c14b2752.

func TestReason(t *testing.T) {
	const incomplete = "its copy is not complete: "
	for want, sentences := range map[lease.Reason][]string{
		"":                          {""},
		lease.ReasonOther:           {"the unit kine.service is not-found: install it", "the cluster is paused: nobody is promoted", "waiting for n2, which has writes that n3 may lack"},
		lease.ReasonAwaitsLease:     {"it holds the term, and waits for its lease"},
		lease.ReasonChanging:        {"it is stopping"},
		lease.ReasonStillRunning:    {"its control plane still runs"},
		lease.ReasonPromotionFailed: {"its promotion for term 3 failed 5s ago, and it rests for 25s more: no room"},
		lease.ReasonIncomplete:      {"its copy is not complete", incomplete + "not connected to a master yet"},
		lease.ReasonOldTerm:         {"its copy is of term 2, the newest is of term 3"},
		lease.ReasonUnwritten:       {"what the master sent could not be written to the copy: full", "rows from the master could not be written to the copy: full"},
		lease.ReasonStalled:         {"the stream has stalled: the master had revision 7 5s ago, the copy has 6"},
		lease.ReasonIdentityOutside: {
			incomplete + `identity entry "/x": it is not below what this host's configuration names as identity: /y`,
			incomplete + `identity entry "/x": it is not below the identity in this host's configuration: /y`,
		},
		lease.ReasonIdentityLink: {
			`identity entry "/x": it is a link to "/y", which is not part of the identity; name that as well`,
			`identity entry "/x": it is a link to "/y", which is not part of the identity; add that to the configuration`,
		},
		lease.ReasonIdentityMissing: {incomplete + "the identity on the master is not whole: x", incomplete + "the identity on the master is incomplete: x"},
		lease.ReasonAwaitsNewer: {
			"only n1 has everything, and is waited for", "only n1 has all of the data: waiting for it",
			"restarted since it was in sync; waiting 9s for n1", "it has restarted since it was in sync; waiting 9s for n1",
		},
		lease.ReasonJustReleased: {"gave the term back a moment ago", "it gave the term back a moment ago"},
		lease.ReasonNever:        {"configured never to be promoted", "it is configured never to be promoted"},
		lease.ReasonLag:          {"14.2s behind: more than max_lag", "it is 14.2s behind, more than max_lag allows"},
		lease.ReasonOutOfSync:    {"was not in sync when the master was last seen", "it was not in sync when the master was last seen"},
		lease.ReasonJustReady:    {"caught up, and the voters are about to note it", "caught up, and the voters are about to record it"},
		lease.ReasonNobodyReady:  {"nobody is ready to take over", "no host is ready to take over"},
		lease.ReasonMaxFailovers: {"3 automatic failovers within an hour: a person must acknowledge", "3 automatic failovers within an hour: a person must acknowledge them"},
	} {
		for _, sentence := range sentences {
			if got := Reason(sentence); got != want {
				t.Errorf("%q is %q, want %q", sentence, got, want)
			}
		}
	}
}

func TestForecast(t *testing.T) {
	verdicts := Verdicts([]string{
		"n1: control plane running: true, own revision 9",
		"n2: ready, revision 7, lag 0s",
		"n3: revision 6; restarted since it was in sync; waiting 9s for n1",
		"n4: revision 5; not ready: its copy is not complete",
		"the last writes may be lost, since no standby confirms them",
	})
	if want := []lease.Verdict{
		{Node: "n1"},
		{Node: "n2", Revision: 7},
		{Node: "n3", Revision: 6, Reason: lease.ReasonAwaitsNewer, Why: "restarted since it was in sync; waiting 9s for n1"},
		{Node: "n4", Revision: 5, Reason: lease.ReasonIncomplete, Why: "its copy is not complete", Reported: true},
	}; !slices.Equal(verdicts, want) {
		t.Errorf("got %+v, want %+v", verdicts, want)
	}
	lines := []string{"n2: 14.2s behind: more than max_lag", "2 voters: an automatic failover needs at least 3"}
	if got := Blockers(lines); got[0].Node != "n2" || got[1].Node != "" || !got.Has(lease.ReasonLag) || !slices.Equal(got.Lines(), lines) {
		t.Errorf("got %+v", got)
	}
}

func TestErrors(t *testing.T) {
	for sentence, matches := range map[string]func(string) bool{
		"not checked: 403":                                       APIUnchecked,
		"Services of Kubernetes: refused":                        ServicesUnread,
		"the access laptop was revoked":                          AccessRevoked,
		`the order is not understood: json: unknown field "app"`: Unsupported,
		`"deploy" cannot be tried without doing it, and was not done: only a switchover, a recovery, and to leave, can`:            Unsupported,
		`"deploy" cannot be tried without carrying it out, so nothing was done: only switchover, recover and leave have a dry run`: Unsupported,
		"this link was used already, or is older than ten minutes: `sudo relevo web login` prints a new one":                       LoginOver,
	} {
		if !matches(sentence) || matches("connection refused") {
			t.Errorf("%q is not told from other errors", sentence)
		}
	}
	if unit, ok := StoppedUnit("k3s.service was stopped by hand; a standby takes over if the API is not back within 10m"); !ok || unit != "k3s.service" {
		t.Errorf("the stopped unit is %q, %v", unit, ok)
	}
}

func TestReplicatedState(t *testing.T) {
	notes := []string{"n1: renewed 7.5s ago", "no acknowledged write is lost, since n2 has each", "n2 promoted in 2.5s: units 100ms, readyz 2.4s"}
	silent, _ := SilentFor(notes, "n1")
	took, _ := PromotedIn(notes, "n2")
	if silent != 7500*time.Millisecond || took != 2500*time.Millisecond || !Lossless(notes, "n2") || Lossless(notes, "n1") {
		t.Errorf("silent for %v, promoted in %v, lossless: %v", silent, took, Lossless(notes, "n2"))
	}
	for _, reason := range []string{"x; nobody has everything, so n1 goes on: timeout", "x; no standby has everything, so n1 goes on: timeout"} {
		if why, _ := NoStandbyComplete(reason, "n1"); why != "timeout" {
			t.Errorf("%q gives %q", reason, why)
		}
	}
	if why, left := Left("it left the cluster: new card"); !left || why != "new card" {
		t.Errorf("left: %v, %q", left, why)
	}
}
