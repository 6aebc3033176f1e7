//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// noderedTolerates prints "for ever" if no toleration of the pod on a hostPath has a time limit.
const noderedTolerates = `kubectl -n flows get pod -o jsonpath='{.items[*].spec.tolerations}' | grep unreachable | grep out-of-service | grep -v Seconds && echo for ever`

// controlPod has no data, so Kubernetes evicts it when it would evict the pod on a hostPath.
const controlPod = `{"metadata": {"name": "control"}, "spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 1,
	"containers": [{"name": "web", "image": "` + hosts.Busybox + `", "command": ["httpd", "-f"]}]}}`

// TestSafeDefaults has an owner who gives no option, in a cluster that release 8 has begun to protect. No write is lost.
func TestSafeDefaults(t *testing.T) {
	t.Parallel()
	l := newAdviceLab(t, releasedDeb(t, "0.0.8"), hosts.Options{})
	l.part("upgrade", (*homeOwner).upgradeBesideMirror)
	l.part("protection", (*homeOwner).protectByDefault)
	l.part("adopt", (*homeOwner).adoptTwice)
	l.part("relevo reboot", (*homeOwner).rebootWithHostPath)
	l.part("the master is off for minutes", (*homeOwner).awaitMaster)
	l.part("poweroff with a nofail disk", (*homeOwner).shutDownWithDataDisk)
	l.part("removal", (*homeOwner).removeBesideMirror)
}

func (o *homeOwner) upgradeBesideMirror() {
	n1, n3 := o.nodes[0], o.nodes[2]
	o.waitHealed()
	o.waitListed("all to run", isRunning, ownedServices...)
	n1.checkMirror(o.t, o.texts[ownVault])
	n3.types(o.t, "workloads protect vaultwarden --yes", 0, "with automatic failover")
	n1.must(o.t, mirrorJob+"; ! grep -r vaultwarden /root/mirror") // the control
	o.upgradeStopped(o.t)
	n1.checkMirror(o.t, o.texts[ownVault])
	o.waitHealed()
}

func (o *homeOwner) protectByDefault() {
	o.waitListed("all to run", isRunning, ownedServices...)
	// script gives the command a terminal.
	typed := o.console().must(o.t, `printf '2\nyes\n' | script -qec 'relevo workloads protect mosquitto' /dev/null`)
	if words := strings.Join(strings.Fields(typed), " "); !strings.Contains(words, "start from the copy without asking you?") || !strings.Contains(words, "has been lost for 5 min") {
		o.t.Errorf("at a terminal it prints %s", typed)
	}
	o.console().types(o.t, "workloads protect mosquitto --auto-failover=false --yes", 0, "without automatic failover")
	o.choose("workloads protect --all")
	o.waitListed("the others to wait", wouldWait, ownBroker, ownWiki, ownDatabase, ownHass)
	o.waitListed("the automatic failover to stay", wouldMove, ownVault)
	o.write(o.t, "protected", ownWiki)
	o.members["n1"].checkMirror(o.t, o.texts[ownWiki])
	o.members["n1"].must(o.t, "! rm -rf "+storagePath+"/$(cd /root/mirror; dirname $(grep -l wiki */text))")
	o.waitData(o.t, ownedServices...)
	o.waitHealed()
	o.subscribe()
}

func (o *homeOwner) adoptTwice() {
	o.members["n2"].must(o.t, "mkdir -p /srv/a/sub /srv/bound; ln -s a /srv/link; mount --bind /srv /srv/bound")
	o.console().types(o.t, "volume adopt flows/a n2:/srv/a", 0)
	o.console().changesNothing(o.t, "volume adopt flows/a n2:/srv/a")
	for _, dir := range []string{"link", "a/sub", "bound/a", "bound/link/sub"} {
		o.console().types(o.t, "volume adopt flows/b n2:/srv/"+dir, 1, "the directory of the PersistentVolume flows-a")
	}
}

func (o *homeOwner) rebootWithHostPath() {
	n1 := o.members["n1"]
	n1.shortenShutdown(o.t)
	o.write(o.t, "before the reboot", ownedExcept(ownJellyfin)...)
	o.console().types(o.t, "reboot --dry-run n1", 0, "nodered stays with the data")
	// This unit runs as early as cron's @reboot.
	ok(o.t, n1.WriteFile(o.t.Context(), "/etc/systemd/system/mirror.service", []byte("[Service]\nExecStart=sh -c '"+mirrorJob+"; echo $? >/root/mirror.code'\n"), 0o644))
	n1.must(o.t, "systemctl add-wants multi-user.target mirror.service")
	o.console().runsJob(o.t, "reboot --yes n1", func() {})
	o.waitHealed()
	o.waitData(o.t, ownedServices...)
	n1.must(o.t, "grep 0 /root/mirror.code; grep -r '"+o.texts[ownWiki]+"' /root/mirror")
}

func (o *homeOwner) awaitMaster() {
	n1 := o.members["n1"]
	(&autoLab{bareCluster: o.bareCluster}).makeMaster(o.t, n1)
	o.waitListed("all to run", isRunning, ownedServices...)
	o.console().waitPrints(o.t, noderedTolerates, "for ever")
	waiting := []ownedService{ownBroker, ownWiki, ownDatabase, ownHass, ownNodeRED}
	o.write(o.t, "last", waiting...)
	o.create(o.t, "v1", "Pod", controlPod)
	o.console().waitPrints(o.t, "kubectl get pod control", "Running")
	o.powerOff(n1)
	o.waitMessage(api.AlertBegan)
	o.read("sudo relevo lost n1")
	o.waitData(o.t, ownVault)
	ok(o.t, hosts.Until(within(o.t, 8*time.Minute), "the eviction of the control", func(ctx context.Context) error {
		o.sleep(o.t, 5*time.Second)
		_, err := o.console().Script(ctx, "HOME=/root kubectl get pod control | grep Terminating")
		return err
	}))
	o.console().must(o.t, "kubectl -n flows get pod | grep Running; ! kubectl -n flows get pod | grep Terminating")
	if silent := o.silent(o.t, waiting); len(silent) != len(waiting) {
		o.t.Errorf("only %v wait for their host", silent)
	}
	ok(o.t, n1.PowerOn(stepContext(o.t)))
	o.waitHealed()
	o.waitData(o.t, ownedServices...)
}

func (o *homeOwner) shutDownWithDataDisk() {
	const disk, data = "/mnt/usb", "/relevo-apps/ns.docs.wiki/data"
	n2 := o.members["n2"]
	device, err := n2.AddDisk(stepContext(o.t), 600)
	ok(o.t, err)
	n2.must(o.t, fmt.Sprintf(`mkfs.ext4 -q %[1]s; mkdir %[2]s; echo "b %[1]s 0600 - - - $(stat -c %%Hr:%%Lr %[1]s)" >/etc/tmpfiles.d/disk.conf
ln -s %[1]s /root/disk; echo '/root/disk %[2]s ext4 nofail 0 0' >>/etc/fstab; systemctl daemon-reload; systemctl start %[2]s`, device, disk))
	o.console().repeat(o.t, "volume copy docs/wiki --copy-on n3", afterOutage)
	n2.must(o.t, "rm -rf /var/lib/relevo-apps/ns.docs.wiki")
	o.console().repeat(o.t, "volume move docs/wiki --yes --to n2:"+disk, afterOutage)
	o.waitData(o.t, ownWiki)
	// At first the former host has the newest copy.
	o.console().waitPrints(o.t, "relevo volume | grep '^docs/wiki .* old, on'", "on n3")
	n2.shortenShutdown(o.t)
	o.write(o.t, "before the shutdown", ownWiki)
	ok(o.t, n2.Shutdown(within(o.t, 4*time.Minute)))
	o.members["n3"].must(o.t, "grep '"+o.texts[ownWiki]+"' /var/lib"+data+".new/wiki/text")
	ok(o.t, n2.Boot(within(o.t, 3*time.Minute)))
	o.waitHealed()
	o.waitData(o.t, ownedServices...)
	n2.must(o.t, "grep '"+o.texts[ownWiki]+"' "+storagePath+"/*/text; systemctl is-active relevo-disk@mnt-usb.target")
}

func (o *homeOwner) removeBesideMirror() {
	n1 := o.members["n1"]
	(&autoLab{bareCluster: o.bareCluster}).makeMaster(o.t, o.members["n2"])
	n1.mustApt(o.t, "remove")
	n1.must(o.t, "! grep "+storagePath+" /proc/mounts")
	o.console().must(o.t, "kubectl -n db delete pod --all")
	o.waitData(o.t, ownDatabase)
	o.write(o.t, "without relevo", ownDatabase)
	n1.checkMirror(o.t, o.texts[ownDatabase])

	ok(o.t, o.installDeb(within(o.t, 2*time.Minute), n1, debFile(o.t, version)))
	o.write(o.t, "with relevo again", ownDatabase)
	// The job fails again for the volumes that are elsewhere, and saves the others.
	n1.must(o.t, mirrorJob+" --checksum || [ $? = 23 ]; grep -qx '"+o.texts[ownDatabase]+"' /root/mirror/*/text")
	n1.must(o.t, "test ! -L /var/lib/relevo-apps/ns.db.*/data/*")
}
