//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
)

// readers compares what `relevo status`, the metrics and the page's overview say about a cluster.
type readers struct {
	console *node // is asked for the status, and serves the page
	voter   *node // is scraped
	page    *browser.Browser
	off     []string // hosts without power, which nothing may call returned
}

// account is what each reader has to tell alike: the state, and the codes of the problems.
func account(state string, codes []string) string {
	slices.Sort(codes)
	return strings.TrimSpace(state + " " + strings.Join(slices.Compact(codes), " "))
}

func accountOf(s api.Status) string {
	var codes []string
	for _, p := range s.Problems {
		codes = append(codes, string(p.Code))
	}
	return account(string(s.State), codes)
}

func (r readers) status(t *testing.T) (s api.Status) {
	t.Helper()
	out, failed := strings.CutSuffix(strings.TrimSpace(r.console.must(t, "relevo status -o json || echo failed")), "failed")
	ok(t, json.Unmarshal([]byte(out), &s))
	if failed == (s.State == api.StateOK) {
		t.Errorf("the exit code does not fit the state %s", s.State)
	}
	return s
}

var (
	stateSample   = regexp.MustCompile(`(?m)^relevo_status\{state="(\w+)"\} 1$`)
	problemSample = regexp.MustCompile(`(?m)^relevo_problem\{code="([^"]+)"`)
)

func (r readers) scrape(t *testing.T) string {
	t.Helper()
	metrics := r.voter.must(t, "curl -fsS http://127.0.0.1:7948/metrics")
	state := stateSample.FindStringSubmatch(metrics)
	if state == nil {
		return "no state"
	}
	var codes []string
	for _, match := range problemSample.FindAllStringSubmatch(metrics, -1) {
		codes = append(codes, match[1])
	}
	return account(state[1], codes)
}

// readOverview has the page ask for the status and draw it, and returns both.
const readOverview = `import('/cluster.js').then(async cluster => {
	cluster.hurry();
	await cluster.refresh(['status']);
	cluster.changed();
	const verdict = document.querySelector('.verdict');
	return JSON.stringify({
		status: cluster.known.status,
		stale: cluster.stale(),
		tone: verdict.classList[1],
		text: verdict.innerText,
		codes: [...document.querySelectorAll('[data-codes]')].flatMap(e => e.dataset.codes.split(' ')),
	});
})`

// overview returns the page's account. That must be the account of the status that the page has got, at any moment.
func (r readers) overview(t *testing.T) string {
	t.Helper()
	var shown struct {
		Status     api.Status
		Stale      bool
		Tone, Text string
		Codes      []string
	}
	ok(t, json.Unmarshal([]byte(r.page.Eval(readOverview)), &shown))
	if shown.Stale {
		return "no news"
	}
	if shown.Status.State == api.StateUnknown && shown.Tone == "warning" { // It has no colour of its own.
		shown.Tone = string(api.StateUnknown)
	}
	told := account(shown.Tone, shown.Codes)
	if want := accountOf(shown.Status); told != want {
		t.Errorf("the page shows %q of a status with %q", told, want)
	}
	for _, host := range r.off {
		if regexp.MustCompile(host + `[^.]* is back`).MatchString(shown.Text) {
			t.Errorf("%s is off, and the page says: %s", host, shown.Text)
		}
	}
	return told
}

// maxDisagreements is how often in a row the readers may differ while the status stays the same. Each asks at another
// moment, and a scrape may get the status of the one before it.
const maxDisagreements = 8

// follow compares the readers over and over, until they agree on a status that is the expected one.
func (r readers) follow(t *testing.T, what string, expected func(api.Status) bool) {
	t.Helper()
	var last string
	disagreements := 0
	ok(t, hosts.Until(within(t, 5*time.Minute), what, func(context.Context) error {
		s := r.status(t)
		told, exported, shown := accountOf(s), r.scrape(t), r.overview(t)
		agree := exported == told && shown == told
		if told != last {
			t.Logf("status: %s", told)
		}
		if agree || told != last {
			disagreements = 0
		}
		last = told
		if agree && expected(s) {
			return nil
		}
		err := fmt.Errorf("the status has %q, the metrics %q, and the page %q", told, exported, shown)
		if !agree {
			time.Sleep(time.Second) // A scrape reuses a status for two seconds.
			if disagreements++; disagreements == maxDisagreements {
				t.Fatalf("%s: %v", what, err)
			}
		}
		return err
	}))
}

func lists(codes ...api.Code) func(api.Status) bool {
	return func(s api.Status) bool {
		return !slices.ContainsFunc(codes, func(code api.Code) bool {
			return !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Code == code })
		})
	}
}

func isWell(s api.Status) bool {
	overlookClockJump(&s)
	return s.Verdict() == api.StateOK
}

// TestReaders plays everyday events, and compares the status, the metrics and the page throughout each of them.
func TestReaders(t *testing.T) {
	t.Parallel()
	c := newWikiCluster(t)
	c.endRehearsals(t)
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	c.waitWiki(t, "")
	n2.writeWiki(t, storagePath, "first")
	r := readers{console: n3, voter: n3, page: c.openPage(t, n3)}
	r.page.See("is the master")
	r.follow(t, "an unprotected volume", lists(api.CodeVolumeUnprotected))
	n3.repeat(t, "volume protect wiki -y --every 1h --copy-on n3", whileVolumeIsBusy, whileHostIsAway)
	r.follow(t, "a sound cluster", isWell)

	powerCut := func(n *node, expected func(api.Status) bool) {
		n.must(t, "sync -f /")
		c.powerOff(n)
		during := r
		during.off = []string{n.Name}
		during.follow(t, "the loss of "+n.Name, expected)
		ok(t, n.PowerOn(stepContext(t)))
	}
	for _, event := range []struct {
		name string
		play func()
	}{
		{"a broken relevo.yaml", func() {
			n2.must(t, "echo 'lease_tll: 5s' >>/etc/relevo/relevo.yaml; systemctl reload relevo || true")
			r.follow(t, "the mistake", lists(api.CodeConfig))
			n3.types(t, "volume copy wiki", 0)
			n2.must(t, "sed -i /^lease_tll/d /etc/relevo/relevo.yaml; systemctl reload relevo")
		}},
		{"a pause", func() {
			n3.repeat(t, "pause", whileArbiterChanges)
			r.follow(t, "the pause", lists(api.CodePaused))
			n3.resume(t)
		}},
		{"the kubelet of the wiki's host stops", func() {
			n2.must(t, "systemctl stop "+hosts.K3sAgentUnit)
			r.follow(t, "the wiki's outage", lists(api.CodeKubeletDown, api.CodeWorkloadsDown))
			n3.waitPrints(t, "curl -fsS http://127.0.0.1:7948/metrics | grep ^relevo_workload_down", `name="wiki",namespace="wiki",node="n2"`)
			n2.must(t, "systemctl start "+hosts.K3sAgentUnit)
		}},
		{"the wiki's host is cut off", func() {
			setCables(t, (*hosts.Host).LinkDown, n2)
			r.follow(t, "the loss of n2", lists(api.CodeBoardLost, api.CodeWorkloadsDown))
			setCables(t, (*hosts.Host).LinkUp, n2)
		}},
		{"a power cut of the wiki's host", func() { powerCut(n2, lists(api.CodeBoardLost, api.CodeWorkloadsDown)) }},
		{"a switchover to the wiki's host", func() { n3.repeat(t, "switchover -y n2", afterOutage) }},
		{"a power cut of the master, which has the wiki", func() {
			powerCut(n2, func(s api.Status) bool {
				return s.Master.ServesAPI() && lists(api.CodeBoardLost, api.CodeWorkloadsDown)(s)
			})
		}},
		{"a power cut of another voter", func() { powerCut(n1, lists(api.CodeBoardLost, api.CodeNoFailoverVoters)) }},
	} {
		t.Log(event.name)
		event.play()
		r.follow(t, "the end of "+event.name, isWell)
	}
	r.loseBackups(t, c, c.nodes[3])
}

// loseBackups has the page add the wiki's data to the backups of a host, and then removes that host.
func (r readers) loseBackups(t *testing.T, c *bareCluster, writer *node) {
	writer.must(t, "mkdir /root/saved; relevo backup --nightly --no-start --applications=false /root/saved || test $? = 3")
	r.page.Press("Include the services’ data: " + writer.Name)
	r.page.Press("Include the services’ data")
	r.page.See("The backup was written, and read back.")
	r.page.Press("Close")
	r.page.Miss("It lacks the data of")
	writer.must(t, "grep 'applications: true' /etc/relevo/relevo.yaml")

	c.powerOff(writer)
	r.follow(t, "the loss of the host with the backups", lists(api.CodeBoardLost))
	r.page.See(writer.Name + " writes none now.")
	r.console.repeat(t, "remove "+writer.Name, afterOutage)
	r.follow(t, "the end of the backups", lists(api.CodeBackupStoppedRemoved))
	r.console.types(t, "backup list", 3, "Its last known good backup is /root/saved/")
	r.console.types(t, "backup forget", 0)
	r.follow(t, "a cluster without backups", func(s api.Status) bool {
		// The writer was a server. The rotation that this asks for would end the page's session.
		s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), func(p api.Problem) bool { return p.Code == api.CodeKeyExposed })
		return isWell(s)
	})
}
