//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// ownedSurvivors need neither an edit nor a command to survive their host, once they are protected.
var ownedSurvivors = []ownedService{ownVault, ownBroker, ownWiki, ownDatabase}

// TestAdvice has an owner protect eight services, and get them back after a power cut, a replacement and a removal.
func TestAdvice(t *testing.T) {
	t.Parallel()
	newAdviceLab(t, debFile(t, version), hosts.Options{}).playStory()
}

// TestAdviceUpgraded is TestAdvice on a cluster whose namespaces release 6 has protected, each as a whole.
func TestAdviceUpgraded(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	l := newAdviceLab(t, releasedDeb(t, "0.0.6"), hosts.Options{})
	for _, args := range []string{"default --auto-failover", "docs --auto-failover", "db", "home"} {
		l.console().repeat(t, "volume protect -y "+args, whileVolumeIsBusy, whileHostIsAway)
	}
	ok(t, l.installDeb(within(t, 2*time.Minute), l.spare, deb))
	l.upgradeStopped(t)
	l.waitHealed()
	l.waitData(t, ownedServices...)
	l.playStory()
}

func (l *adviceLab) playStory() {
	l.part("protection", func(o *homeOwner) {
		o.editHostPath(o.protectAll())
		o.waitForecasts()
	})
	l.incident("power cut", (*homeOwner).loseMaster)
	l.incident("replacement", func(o *homeOwner) {
		o.spare.must(o.t, plugZigbeeStick)
		o.replace("n1")
		o.recoverAll()
	})
	l.incident("removal", (*homeOwner).removeHostWithStick)
	l.part("afterwards", func(o *homeOwner) {
		o.waitForgotten("n1")
		o.waitData(o.t, ownedServices...)
	})
}

func (o *homeOwner) loseMaster() {
	o.powerOff(o.members["n1"])
	o.waitData(o.t, ownedExcept(ownZigbee, ownHass, ownJellyfin)...)
	o.waitMessage(api.AlertBegan)
	o.follow(ownedExcept(ownZigbee)...)
	o.write(o.t, "second", ownedExcept(ownZigbee, ownJellyfin)...)
}

// protectAll returns the plan. The owner accepts that services start from a copy.
func (o *homeOwner) protectAll() string {
	o.waitHealed()
	o.waitListed("all to run", isRunning, ownedServices...)
	const words = "workloads protect --all"
	return o.enter(o.console(), commandWith(o.read(words), words)+" --auto-failover")
}

func isRunning(w api.WorkloadStatus) bool { return w.State == api.WorkloadRunning }

func wouldMove(w api.WorkloadStatus) bool {
	return isRunning(w) && w.Forecast.Outcome == api.OutcomeMoves
}

func wouldWait(w api.WorkloadStatus) bool {
	return isRunning(w) && w.Forecast.Outcome == api.OutcomeWaits
}

// editHostPath types the steps of a plan that take Node-RED's data to a claim.
func (o *homeOwner) editHostPath(plan string) {
	steps := regexp.MustCompile(`(?m)^nodered: .*\n((?:  .*\n)+)`).FindStringSubmatch(plan)
	if steps == nil {
		o.t.Fatal("the plan has no steps for the hostPath")
	}
	for line := range strings.Lines(steps[1]) {
		o.enter(o.console(), strings.Replace(strings.TrimSpace(line), "workloads protect", "workloads protect --auto-failover", 1))
	}
	o.waitListed("the edit to help", wouldMove, ownNodeRED)
}

func (o *homeOwner) waitForecasts() {
	o.waitListed("automatic failovers", wouldMove, ownedSurvivors...)
	o.waitListed("a copy", func(w api.WorkloadStatus) bool { return w.Forecast.To != "" }, ownHass)
	o.waitListed("the need for the stick", func(w api.WorkloadStatus) bool { return w.Forecast.Outcome == api.OutcomeStaysDown }, ownZigbee)
	o.waitData(o.t, ownedServices...)
	o.waitHealed()
	o.subscribe()
}

// recoverAll ends an incident.
func (o *homeOwner) recoverAll() {
	o.t.Helper()
	o.follow(ownedServices...)
	o.waitListed("relevo to agree with the clients", isRunning, ownedServices...)
	o.waitMessage(api.AlertEnded)
}

// replace puts the spare board in the place of a dead member.
func (o *homeOwner) replace(member string) {
	printed := o.choose("--replace " + member)
	o.enterFrom(o.spare, printed, "relevo join")
	o.nodes = append(o.nodes, o.spare)
	o.members[member] = o.spare
	o.enterFrom(o.console(), printed, "relevo deploy")
}

// removeHostWithStick loses n1 again. Its stick goes into the host that has no copy of Zigbee2MQTT.
func (o *homeOwner) removeHostWithStick() {
	o.writeAndCopy(o.t, "third", ownZigbee)
	o.waitReady(2*time.Minute, "", 0)
	next := o.members["n2"]
	if o.recordOf(ownZigbee).CopyBoard == next.Name {
		next = o.members["n3"]
	}
	o.powerOff(o.members["n1"])
	o.waitMessage(api.AlertBegan)
	next.must(o.t, plugZigbeeStick)
	o.choose("relevo remove n1")
	o.recoverAll()
}

// recordOf returns the entry of `relevo volume` that has the data of a service.
func (o *homeOwner) recordOf(s ownedService) api.App {
	name := o.waitListed("a record", func(w api.WorkloadStatus) bool { return w.App != "" }, s)[s.String()].App
	var all api.Volumes
	ok(o.t, o.console().ask(stepContext(o.t), &all, "volume"))
	i := slices.IndexFunc(all.Namespaces, func(a api.App) bool { return a.Name == name })
	if i < 0 {
		o.t.Fatalf("%s is not among %+v", name, all.Namespaces)
	}
	return all.Namespaces[i]
}

// waitForgotten waits until no advice counts on a host that was removed, or is about its losses.
func (o *homeOwner) waitForgotten(member string) {
	stale := regexp.MustCompile(`.*(accept-loss|(switch|lost|remove) ` + member + `).*`)
	ok(o.t, hosts.Until(within(o.t, 2*time.Minute), "the advice about "+member+" to end", func(context.Context) error {
		if line := stale.FindString(o.screen()); line != "" {
			return errors.New(line)
		}
		return nil
	}))
}

// sharedPathPod is like Node-RED's, but relevo does not keep it with its hostPath. It takes a name and tolerations.
const sharedPathPod = `{"metadata": {"name": %q, "annotations": {"relevo.dev/host-paths-shared": "true"}}, "spec": {"nodeName": "n1", "tolerations": [%s],
	"volumes": [{"name": "data", "hostPath": {"path": "/srv/control", "type": "DirectoryOrCreate"}}],
	"containers": [{"name": "web", "image": "` + hosts.Busybox + `", "command": ["sh", "-c", "touch /data/started; exec sleep 9999"],
	"volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}}`

// TestAdviceHostPath has an owner who leaves Node-RED on its hostPath. Its host is declared off and returns, and later
// gets a new card. Node-RED starts empty only when the owner says so.
func TestAdviceHostPath(t *testing.T) {
	t.Parallel()
	l := newAdviceLab(t, debFile(t, version), hosts.Options{})
	const noderedPods = "kubectl -n flows get pod -o jsonpath='{range .items[*]}{.metadata.name} {.metadata.deletionTimestamp}{end}'"
	var pod string
	waits := func(o *homeOwner, why string) {
		o.t.Helper()
		o.read("waits for the data of its hostPath, which is on " + why)
		if now := o.console().must(o.t, noderedPods); now != pod || o.silent(o.t, []ownedService{ownNodeRED}) == nil {
			o.t.Fatalf("nodered does not wait: it has the pods %q, and had %q", now, pod)
		}
	}
	l.part("protection", func(o *homeOwner) {
		o.protectAll()
		o.waitForecasts()
		pod = o.console().must(o.t, noderedPods)
		o.create(o.t, "v1", "Pod", fmt.Sprintf(sharedPathPod, "evicted", ""))
		o.create(o.t, "v1", "Pod", fmt.Sprintf(sharedPathPod, "restarted", `{"operator": "Exists"}`))
	})
	l.incident("power cut", func(o *homeOwner) {
		o.powerOff(o.members["n1"])
		o.waitMessage(api.AlertBegan)
		if plan := o.choose("relevo lost n1"); !strings.Contains(plan, "nodered waits") {
			o.t.Error("the plan does not say that nodered waits")
		}
		o.follow(ownedExcept(ownZigbee, ownNodeRED)...)
		o.console().waitPrints(o.t, "kubectl get pod evicted 2>&1 || true", "not found") // the control
		waits(o, "n1")
		ok(o.t, o.members["n1"].PowerOn(stepContext(o.t)))
		o.waitData(o.t, ownedServices...) // While n1 boots, the advice is still to do without it.
		o.recoverAll()
	})
	l.incident("new card", func(o *homeOwner) {
		o.waitHealed()
		o.waitListed("automatic failovers", wouldMove, ownVault, ownBroker, ownWiki, ownDatabase)
		o.powerOff(o.members["n1"])
		o.waitMessage(api.AlertBegan)
		o.spare.must(o.t, plugZigbeeStick)
		printed := o.choose("--replace n1")
		waits(o, "the former n1")
		o.enterFrom(o.spare, printed, "relevo join")
		o.nodes = append(o.nodes, o.spare)
		o.members["n1"] = o.spare
		o.enterFrom(o.console(), printed, "relevo deploy")
		o.follow(ownedExcept(ownNodeRED)...)
		o.spare.waitPrints(o.t, "ls /srv/control || true", "started") // the control
		o.console().waitPrints(o.t, "kubectl -n flows get pod", "InvalidImageName")
		waits(o, "the former n1")
	})
	l.part("acceptance", func(o *homeOwner) {
		o.console().types(o.t, "workloads accept-loss", 0, "nodered still lacks the data of its hostPath")
		waits(o, "the former n1")
		o.choose("accept-loss nodered")
		o.texts[ownNodeRED] = ""
		o.recoverAll()
	})
	l.part("removal", func(o *homeOwner) {
		o.waitReady(2*time.Minute, "", 0)
		o.write(o.t, "third", ownNodeRED)
		o.powerOff(o.members["n1"])
		o.choose("relevo remove n1")
		waits(o, "the former n1")
		o.choose("accept-loss nodered")
		o.texts[ownNodeRED] = ""
		o.waitData(o.t, ownNodeRED)
		o.waitListed("nodered to run", isRunning, ownNodeRED)
	})
}

// TestAdviceFullCard restores one service of a namespace. Then the card of their host fills up, and the kubelet
// evicts all pods. No write may be lost, although no copy has the last one.
func TestAdviceFullCard(t *testing.T) {
	t.Parallel()
	l := newAdviceLab(t, debFile(t, version), hosts.Options{CardMB: 8000})
	l.part("protection", func(o *homeOwner) {
		o.editHostPath(o.protectAll())
		o.waitForecasts()
	})
	l.incident("restore", (*homeOwner).restoreOne)
	l.incident("full card", func(o *homeOwner) {
		n1 := o.members["n1"]
		o.write(o.t, "last", ownedExcept(ownJellyfin)...)
		n1.must(o.t, `fallocate -l $(df -B1 --output=size,avail / | awk 'NR == 2 { printf "%.0f", $2 - $1 * 0.04 }') /root/films`)
		n1.waitPrints(o.t, "pgrep -x httpd || echo evicted", "evicted")
		o.waitData(o.t, ownedExcept(ownZigbee, ownHass)...)
		o.waitMessage(api.AlertBegan)
		o.follow(ownedExcept(ownZigbee)...)
		o.read("make room on n1")
		n1.must(o.t, "rm /root/films")
		o.recoverAll()
	})
}

// restoreOne takes Mosquitto back to a backup. Its neighbours keep their newer data, and their processes.
func (o *homeOwner) restoreOne() {
	console := o.console()
	console.says(o.t, "backup --no-start --applications /root/saved")
	saved := o.texts[ownBroker]
	o.write(o.t, "newer", ownVault, ownBroker, ownZigbee)
	_, before := o.process(o.t, ownVault)
	o.enter(console, "sudo relevo volume restore mosquitto --from /root/saved/*mosquitto*")
	o.texts[ownBroker] = saved
	o.waitData(o.t, ownedServices...)
	if _, now := o.process(o.t, ownVault); now != before {
		o.t.Errorf("%s was restarted", ownVault)
	}
	o.waitListed("automatic failovers", wouldMove, ownedSurvivors...)
}
