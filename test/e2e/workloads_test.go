//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

// sampleService is a web server in a namespace of its name, which begins on the master.
type sampleService struct {
	name, kind string
	volume     string // the source of a volume in its pod, in JSON
	protect    string // the flags for `relevo volume protect`; "" = it is not protected
	forecast   api.Outcome
}

const (
	sampleClaim   = `"persistentVolumeClaim": {"claimName": "data"}`
	sampleScratch = `"emptyDir": {}`
)

var sampleServices = []sampleService{
	{"whoami", "deployments", sampleScratch, "", api.OutcomeReplaced},
	{"homepage", "deployments", sampleScratch, "", api.OutcomeReplaced},
	{"vaultwarden", "deployments", sampleClaim, "--auto-failover --copy-on n2", api.OutcomeMoves},
	{"kuma", "statefulsets", sampleClaim, "--auto-failover --copy-on n3", api.OutcomeMoves},
	{"hass", "deployments", sampleClaim, "--every 1h --copy-on n2", api.OutcomeWaits},
	{"redis", "statefulsets", sampleScratch, "", api.OutcomeWaits},
	{"grafana", "deployments", sampleClaim, "", api.OutcomeDataLost},
	{"photos", "statefulsets", sampleClaim, "", api.OutcomeDataLost},
	{"zigbee2mqtt", "statefulsets", `"hostPath": {"path": "/dev/ttyUSB0"}`, "", api.OutcomeStaysDown},
	{"crasher", "deployments", sampleScratch, "", api.OutcomeReplaced},
}

func (s sampleService) key() string { return s.name + "/" + s.name }

// create returns the URL of the service.
func (s sampleService) create(t *testing.T, c *cluster, on *node, port int) string {
	namespace := "/namespaces/" + s.name + "/"
	c.kubeDo(t, http.MethodPost, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, s.name))
	if s.volume == sampleClaim {
		dir := storagePath + "/pvc_" + s.name
		on.must(t, "mkdir -p "+dir)
		volume := fmt.Sprintf(wikiVolume, s.name, "local", dir, on.Name)
		c.kubeDo(t, http.MethodPost, "/api/v1/persistentvolumes", strings.NewReplacer(`"wiki"`, `"`+s.name+`"`, s.name+"-wiki-0", "data").Replace(volume))
		c.kubeDo(t, http.MethodPost, "/api/v1"+namespace+"persistentvolumeclaims", `{"metadata": {"name": "data"}, "spec": `+wikiClaim+`}`)
	}
	script, placement := "httpd -h /etc; while sleep 1; do echo >>/data/beat; done", preferring(on)
	switch s.name {
	case "crasher":
		script = "exit 1"
	case "zigbee2mqtt":
		placement = `"nodeSelector": {"kubernetes.io/hostname": "` + on.Name + `"},`
	}
	c.kubeDo(t, http.MethodPost, "/apis/apps/v1"+namespace+s.kind, fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"selector": {"matchLabels": {"app": "web"}},
		"template": {"metadata": {"labels": {"app": "web"}}, "spec": {%s "terminationGracePeriodSeconds": 1, "volumes": [{"name": "data", %s}],
		"containers": [{"name": "web", "image": %q, "command": ["sh", "-c", %q], "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}}}}`,
		s.name, placement, s.volume, hosts.Busybox, script))
	c.kubeDo(t, http.MethodPost, "/api/v1"+namespace+"services",
		fmt.Sprintf(`{"metadata": {"name": "web"}, "spec": {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "nodePort": %d}]}}`, port))
	return fmt.Sprintf("http://%s:%d/hostname", hosts.VIP, port)
}

// waitSamples waits until all services but the one that crashes meet a condition. That one must raise no alarm.
func (n *node) waitSamples(t *testing.T, what string, is func(sampleService, api.WorkloadStatus) bool) {
	t.Helper()
	if err := hosts.Until(within(t, 3*time.Minute), what, func(ctx context.Context) error {
		listed, err := n.workloads(ctx)
		for _, s := range sampleServices {
			if w := listed[s.key()]; s.name == "crasher" && w.State != api.WorkloadUnready || s.name != "crasher" && !is(s, w) {
				err = errors.Join(err, fmt.Errorf("%+v", w))
			}
		}
		return err
	}); err != nil {
		t.Error(err)
	}
}

// notificationsIn returns the notifications that a person would get too.
func notificationsIn(t *testing.T, in *inbox.Inbox) (all []api.Notification) {
	for _, m := range in.At("/hook") {
		var n api.Notification
		ok(t, json.Unmarshal([]byte(m.Body), &n))
		ofClock := len(n.Problems) == 1 && len(n.Failovers) == 0 && strings.Contains(m.Body, "the clock was set") // see overlookClockJump
		if !ofClock && !n.Quiet {
			all = append(all, n)
		}
	}
	return all
}

// TestWorkloads has ten services on the master, and cuts its power.
func TestWorkloads(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{Apps: true})
	c.deployWithProvisioner(t)
	c.endRehearsals(t)
	n1, console := c.nodes[0], c.nodes[3]
	urls := serviceURLs{}
	for i, s := range sampleServices {
		urls[s.key()] = s.create(t, c.cluster, n1, 30200+i)
	}
	runs := func(_ sampleService, w api.WorkloadStatus) bool { return w.State == api.WorkloadRunning }
	console.waitSamples(t, "all to run", runs)
	for _, s := range sampleServices {
		if s.protect != "" {
			console.repeat(t, "volume protect "+s.name+" -y "+s.protect, whileVolumeIsBusy, whileHostIsAway)
		} else if s.volume == sampleClaim {
			console.repeat(t, "volume unprotect "+s.name+" -y", whileVolumeIsBusy, whileHostIsAway)
		}
	}
	b := c.openPage(t, console)
	in := c.addTargetOnPage(t, b)
	console.waitSamples(t, "the forecasts", func(s sampleService, w api.WorkloadStatus) bool {
		return w.Forecast.Outcome == s.forecast && slices.Equal(w.Hosts, []string{"n1"})
	})
	c.auditWorkloads(t, console, urls)
	b.Press("Overview")
	b.See("Would move automatically")
	b.Inspect("workloads")
	before := len(notificationsIn(t, in))

	cut := c.powerOff(n1)
	console.waitSamples(t, "each forecast to come true", func(s sampleService, w api.WorkloadStatus) bool {
		return runs(s, w) == api.Forecast{Outcome: s.forecast}.Survives() && w.Incident == "n1"
	})
	if since := c.auditWorkloads(t, console, urls)["grafana/grafana"].Since; stampedSince(since, cut) {
		t.Errorf("the downtime counts from %v, and the cut was at %v", since, cut)
	}
	if said := console.types(t, "status", 3, "5 services that ran on n1 are down", "relevo lost n1"); strings.Count(said, "  critical  ") != 1 {
		t.Error("the incident is not one problem")
	}
	b.See("Only 4 of 10 services run.")
	b.Inspect("workloads-incident")
	message := waitFailoverMessage(t, in)
	t.Logf("the message came %.0f s after the cut", message.At.Sub(cut).Seconds())
	if !strings.Contains(message.Message, " down\nDo: switch n1 on") || !strings.Contains(message.Message, "\nServices: ") {
		t.Error("the message lacks the advice, or a service")
	}

	b.Press("The host is off: n1")
	b.Press("Yes, n1 is off")
	b.See("n1 counts as off")
	b.Press("Close")
	console.waitSamples(t, "all that can move to run", func(s sampleService, w api.WorkloadStatus) bool {
		stays := s.forecast == api.OutcomeDataLost || s.forecast == api.OutcomeStaysDown
		return runs(s, w) != stays && w.Alarming() == stays
	})
	c.auditWorkloads(t, console, urls)
	console.types(t, "status", 3, "3 services that ran on n1 are down")

	// A copy from the last second before the cut would lack nothing, and leave no loss to accept.
	_, writeErr := n1.ScriptOnDisk(stepContext(t), "for f in $(find /var/lib/relevo-apps/ns.*/data/ -name beat); do echo >>$f; done; test -f \"$f\"")
	ok(t, writeErr)
	ok(t, n1.PowerOn(stepContext(t)))
	console.waitSamples(t, "all to run again", runs)
	c.auditWorkloads(t, console, urls)
	checkTwoMessages(t, in, before)
	console.types(t, "history", 0, "vaultwarden from n1 to n2", "hass from n1 to n2", "automatic failover")
	if said := console.types(t, "status", 3, "workloads accept-loss"); strings.Contains(said, "switch n1 on") {
		t.Error("the status does not know that n1 is back")
	}
	b.Press("Keep the present data of all")
	b.Press("Keep the present data of all")
	b.See("kept the present data of hass, kuma, vaultwarden")
	console.waitPrints(t, "relevo status -o json | grep accept-loss || echo accepted", "accepted")
	n1.must(t, "ls /var/lib/relevo-apps/ns.kuma/aside-*")
	console.says(t, "status")
}

// checkTwoMessages waits for the end of an incident, which must be the second message after the first so many.
func checkTwoMessages(t *testing.T, in *inbox.Inbox, skip int) {
	var got []api.Notification
	err := hosts.Until(within(t, 2*time.Minute), "the message that all run again", func(context.Context) error {
		got = notificationsIn(t, in)[skip:]
		for _, n := range got {
			if slices.ContainsFunc(n.Problems, func(a api.Alert) bool { return a.Code == api.CodeWorkloadsDown && a.State == api.AlertEnded }) {
				return nil
			}
		}
		return errors.New("it has not come")
	})
	for _, n := range got {
		t.Logf("%v %s\n%s", n.At, n.Title, n.Message)
	}
	if err != nil || len(got) != 2 {
		t.Errorf("%d messages: %v", len(got), err)
	}
}
