package simulation

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
)

// stopAgent silences a host for a minute, in which its kubelet goes on.
func (o *operator) stopAgent(host string) {
	o.set(o.machine(host), cutOff)
	for range 6 {
		o.pass(10 * time.Second)
		o.machine(host).kubeletHeard = time.Now()
	}
}

// listedService returns what `relevo workloads` has for the pod on n2.
func (o *operator) listedService() api.WorkloadStatus {
	spec := fmt.Sprintf(`"nodeSelector": {%s}, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": %q}}]`, o.nodeSelector, claimName)
	set, err := judge.NewController(judge.StatefulSet, fmt.Appendf(nil,
		`{"metadata": {"namespace": "notes", "name": "notes"}, "spec": {"replicas": 1, "template": {"spec": {%s}}}}`, spec))
	records, recordsErr := o.service.Controller().Overviews(o.t.Context())
	if err := cmp.Or(err, recordsErr); err != nil {
		o.t.Fatal(err)
	}
	c := judge.Cluster{Now: time.Now(), Controllers: []judge.Controller{set}, Records: records}
	for _, m := range o.machines {
		h := judge.Host{Name: m.name, Node: o.node(m.name), Member: true, Silent: m.state != up}
		h.Node.DiskFailed = m.diskHangs
		if h.Silent {
			h.LastHeard = cmp.Or(m.kubeletHeard, m.heard)
		}
		c.Hosts = append(c.Hosts, h)
	}
	return judge.Statuses(judge.Services(&c))[0]
}

// notifiedAdvice returns the message about a problem, from its advice on.
func notifiedAdvice(p api.Problem) string {
	var watcher alert.Watcher
	var ledger alert.Ledger
	seen := alert.Observation{Status: api.Status{Node: "n1", Problems: []api.Problem{p}}}
	for ; seen.Now < time.Hour; seen.Now += watcher.Interval() {
		var sent *api.Notification
		if ledger, sent = watcher.Observe(ledger, seen, []string{"phone"}); sent != nil {
			_, advice, _ := strings.Cut(sent.Message, "Do: ")
			return advice
		}
	}
	return ""
}

// webAdvice returns the web UI's texts for the remedies of a problem. TestPageOfRemedies has them in a browser.
func webAdvice(t *testing.T, p api.Problem) (advice string) {
	var texts map[string]string
	content, err := os.ReadFile("../../../web/static/texts/en.json")
	if err := cmp.Or(err, json.Unmarshal(content, &texts)); err != nil {
		t.Fatal(err)
	}
	for remedy := range strings.FieldsSeq(string(p.Remedies)) {
		advice += texts["recovery."+remedy] + " "
	}
	return strings.NewReplacer("{node}", p.Values.Node, "{other}", p.Values.Other).Replace(advice)
}

func TestAllOutputsHaveTheSameRemedy(t *testing.T) {
	cutPower := func(o *operator) { o.set(o.machine("n2"), poweredOff) }
	cutSecond := func(o *operator) { o.set(o.machine("n3"), poweredOff) }
	failDisk := func(o *operator) { o.failDisk("n2") }
	declareLost := func(o *operator) { o.types("lost n2") }
	remove := func(o *operator) { o.set(o.machine("n2"), left) }
	stopAgent := func(o *operator) { o.stopAgent("n2") }
	pin := func(o *operator) { o.nodeSelector = `"kubernetes.io/hostname": "n2"` }
	fillSecond := func(o *operator) {
		o.write()
		o.must("volume copy notes")
		o.machine("n3").tight = true
	}
	type events []func(*operator)
	for name, c := range map[string]struct {
		events
		first      string
		offersLost bool
	}{
		"power cut":               {events{cutPower}, "switch n2 on", true},
		"pinned":                  {events{pin, cutPower}, "switch n2 on", false},
		"both hosts":              {events{cutSecond, cutPower}, "switch n2 on", false},
		"lost, and pinned":        {events{pin, declareLost}, "switch n2 on", false},
		"lost, and no room":       {events{fillSecond, declareLost}, "switch n2 on", false},
		"removed":                 {events{remove}, "to keep all its data, let n2 join again", true},
		"only the agent":          {events{(*operator).protectWithFailover, stopAgent}, "start the agent on n2", false},
		"failed disk":             {events{failDisk}, "type `sudo relevo lost n2`", true},
		"failed disk, and pinned": {events{pin, failDisk}, "cut the power of n2", false},
		"failed disk, and n3":     {events{cutSecond, failDisk}, "switch n3 on", true},
		"dead mount":              {events{(*operator).replugDisk}, "reboot n2", false},
	} {
		script := func(o *operator) {
			o.must("volume protect notes --copy-on n3")
			for _, event := range c.events {
				event(o)
			}
			o.pass(18 * time.Second)
			problems := o.service.Problems()
			if len(problems) != 1 {
				o.t.Errorf("the status has %+v", problems)
				return
			}
			all, _ := o.states()
			_, listed, _ := strings.Cut(all[0].Why+strings.Join(all[0].Warnings, " "), problems[0].Why+": ")
			for output, advice := range map[string]string{
				"status":       problems[0].Do,
				"volume":       listed,
				"workloads":    o.listedService().Do,
				"web UI":       webAdvice(o.t, problems[0]),
				"notification": notifiedAdvice(problems[0]),
			} {
				if !strings.HasPrefix(strings.ToLower(advice), c.first) || strings.Contains(advice, "relevo lost") != c.offersLost {
					o.t.Errorf("%s advises %q", output, advice)
				}
			}
		}
		t.Run(name, func(t *testing.T) { volumeScenario(t, script) })
	}
}

func TestMovingVolumeNeedsNoRemedy(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.set(o.machine("n2"), poweredOff)
		o.pass(5 * time.Second)
		if all, _ := o.states(); all[0].State != api.AppWaiting || all[0].Remedies != api.NoRemedyNeeded {
			o.t.Errorf("before its failover: %+v", all[0])
		}
	})
}

// TestNoRestoreIsAdvisedBeforeTheRecovery: between `relevo lost` and the recovery that it causes, a restore would be
// refused as busy.
func TestNoRestoreIsAdvisedBeforeTheRecovery(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.set(o.machine("n2"), poweredOff)
		o.pass(time.Minute)
		o.writeTakes = time.Second
		o.Off["n2"] = true
		for range 1500 {
			o.passBriefly(20 * time.Millisecond)
			for _, p := range o.service.Problems() {
				if strings.Contains(string(p.Remedies), string(api.RemedyRestore)) {
					o.t.Errorf("the advice is %q", p.Do)
					return
				}
			}
		}
		o.pass(time.Minute)
		if host := o.record().Primary.Host; host != "n3" {
			o.t.Errorf("it is on %s", host)
		}
	})
}

func TestAdviceFollowsTheKubelet(t *testing.T) {
	scenario(t, func(o *operator) {
		o.stopAgent("n2")
		o.reports(api.CodeAppWaitsLost, "start the agent on n2")
		o.refused("app restore notes", "start the agent on n2")
		o.set(o.machine("n2"), poweredOff)
		o.pass(30 * time.Second)
		o.reports(api.CodeAppWaitsLost, "switch n2 on; or pull its plug")
	})
}

// replugDisk mounts the data disk of n2 anew under its pod, and orders a copy, which finds that.
func (o *operator) replugDisk() {
	o.machine("n2").mounts++
	o.containers[0].deadMount = true
	o.types("app copy notes")
}

func TestRebootEndsDeadMount(t *testing.T) {
	scenario(t, func(o *operator) {
		o.replugDisk()
		o.pass(time.Minute)
		o.reports(api.CodeAppDown, "reboot n2")
		o.set(o.machine("n2"), poweredOff)
		o.pass(20 * time.Second)
		o.set(o.machine("n2"), up)
		o.pass(20 * time.Second)
		o.runs(1, "n2")
	})
}
