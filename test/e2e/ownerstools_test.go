//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	// applyAsReconciler has another field manager than kubectl's own commands.
	applyAsReconciler = "kubectl apply --server-side --field-manager=reconciler --validate=false "

	// nodeExporter mounts the root of each host, and is no backup.
	nodeExporter = `{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"namespace": "ops", "name": "node-exporter"},
		"spec": {"selector": {"matchLabels": {"app": "exporter"}}, "template": {"metadata": {"labels": {"app": "exporter"}},
		"spec": {"volumes": [{"name": "root", "hostPath": {"path": "/"}}], "containers": [{"name": "exporter", "image": "` + hosts.Busybox + `",
		"command": ["sh", "-c", "exec sleep 9999", "--path.rootfs=/host"], "volumeMounts": [{"name": "root", "mountPath": "/host", "readOnly": true}]}]}}}}`
)

// TestOwnersTools has an owner with a backup job and a GitOps reconciler, who makes the edits that relevo advises.
func TestOwnersTools(t *testing.T) {
	t.Parallel()
	l := newAdviceLab(t, debFile(t, version), hosts.Options{})
	for _, part := range []struct {
		name string
		play func(*homeOwner)
	}{
		{"protection", (*homeOwner).protectBesideBackup},
		{"a server", (*homeOwner).editBackupServer},
		{"move", (*homeOwner).moveAwayFromBackup},
		{"unprotect", (*homeOwner).unprotectWithBackup},
		{"Git", (*homeOwner).commitAdvice},
	} {
		l.run(part.name, func(t *testing.T) { part.play(&homeOwner{adviceLab: l, t: t, began: time.Now()}) })
	}
}

func (o *homeOwner) apply(name, manifest string) {
	o.t.Helper()
	file := "/root/git/" + name + ".json"
	ok(o.t, o.console().WriteFile(o.t.Context(), file, []byte(manifest), 0o644))
	o.console().must(o.t, applyAsReconciler+"--force-conflicts -f "+file)
}

// backupVolumes and backupMounts are those of a pod that saves local-path's directory. The latter takes more fields.
const (
	backupVolumes = `{"name": "storage", "hostPath": {"path": "` + storagePath + `", "type": "DirectoryOrCreate"}}, {"name": "out", "hostPath": {"path": "/var/tmp"}}`
	backupMounts  = `{%s "name": "storage", "mountPath": "/storage", "readOnly": true}, {"name": "out", "mountPath": "/out"}`
)

// applyBackup creates the CronJob that saves the volumes of a host. It notes the exit code of tar.
func (o *homeOwner) applyBackup(host string) {
	o.t.Helper()
	o.apply("backup-"+host, fmt.Sprintf(`{"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"namespace": "ops", "name": "backup-%s"},
		"spec": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": {"spec": {"restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": %[1]q},
		"volumes": [%s], "containers": [{"name": "tar", "image": %q, "command": ["sh", "-c", %q], "volumeMounts": [%s]}]}}}}}}`,
		host, backupVolumes, hosts.Busybox, "tar cf /out/backup.tar /storage; echo $? >/out/backup.code", fmt.Sprintf(backupMounts, "")))
}

// applyBackupServer creates a Deployment on n1 that keeps running with the volumes mounted.
func (o *homeOwner) applyBackupServer(mountFields string) {
	o.t.Helper()
	o.apply("server", fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "ops", "name": "server"},
		"spec": {"strategy": {"type": "Recreate"}, "selector": {"matchLabels": {"app": "server"}}, "template": {"metadata": {"labels": {"app": "server"}},
		"spec": {"terminationGracePeriodSeconds": 0, "nodeSelector": {"kubernetes.io/hostname": "n1"},
		"volumes": [%s], "containers": [{"name": "a", "image": %q, "command": ["sleep", "8888"], "volumeMounts": [%s]}]}}}}`,
		backupVolumes, hosts.Busybox, fmt.Sprintf(backupMounts, mountFields)))
	o.console().must(o.t, "kubectl -n ops rollout status --timeout=50s deployment/server")
}

// readByServer prints the texts that the backup server finds.
const readByServer = "cat /proc/$(pgrep -oxf 'sleep 8888')/root/storage/*/text"

// checkBackup runs the backup of a host. It has to have the data of these services once, and none of the others.
func (o *homeOwner) checkBackup(host string, want ...ownedService) {
	o.t.Helper()
	content, succeeded := o.runBackup(host)
	for _, s := range ownedExcept(ownJellyfin, ownNodeRED) {
		if count := strings.Count(content, o.texts[s]); !succeeded || count > 1 || (count == 1) != slices.Contains(want, s) {
			o.t.Errorf("the backup of %s has the data of %s %d times; it has succeeded: %v", host, s, count, succeeded)
		}
	}
}

// runBackup returns the names and the content of the files that the backup of a host saves.
func (o *homeOwner) runBackup(host string) (content string, succeeded bool) {
	o.t.Helper()
	job := fmt.Sprint("run-", time.Now().UnixNano())
	o.console().must(o.t, "kubectl -n ops create job "+job+" --from=cronjob/backup-"+host+"; kubectl -n ops wait --for=condition=complete --timeout=60s job/"+job)
	content = o.node(host).must(o.t, "tar tf /var/tmp/backup.tar; tar xOf /var/tmp/backup.tar")
	code := o.node(host).must(o.t, "cat /var/tmp/backup.code")
	o.t.Logf("the backup of %s ends with %s:\n%s", host, code, content)
	return content, code == "0"
}

// checkFailureIsDue checks that the backup of a host has failed because a volume has left it.
func (o *homeOwner) checkFailureIsDue(host string) {
	o.t.Helper()
	o.t.Log(o.node(host).must(o.t, "grep -F '"+storagePath+"/' /proc/mounts | grep data-is-on-another-host"))
}

// waitProblem waits until the status has one problem with a code for each of some texts, and no other.
func (o *homeOwner) waitProblem(code api.Code, texts ...string) (found []api.Problem) {
	o.t.Helper()
	ok(o.t, hosts.Until(within(o.t, 90*time.Second), fmt.Sprintf("the problems %s to say %q", code, texts), func(ctx context.Context) error {
		var s api.Status
		if err := o.console().ask(ctx, &s, "status"); err != nil || s.Workloads == nil || s.ServicesUnknown() {
			return fmt.Errorf("the status has no services: %v", err)
		}
		found = slices.DeleteFunc(s.Problems, func(p api.Problem) bool { return p.Code != code })
		if !slices.EqualFunc(found, texts, func(p api.Problem, text string) bool { return strings.Contains(fmt.Sprint(p), text) }) {
			o.sleep(o.t, time.Second) // The status is costly.
			return fmt.Errorf("they are %+v", found)
		}
		return nil
	}))
	o.t.Logf("%s: %+v", code, found)
	return found
}

// watchOldPaths runs until a volume is a link or a bare stand-in, at which `rsync --delete` would empty its mirror.
const watchOldPaths = `while :; do for d in ` + storagePath + `/*; do [ ! -L "$d" -a ! -e "$d/MOVED-BY-RELEVO.txt" ] || exit 1; done; done`

func (o *homeOwner) protectBesideBackup() {
	o.waitHealed()
	o.waitListed("all to run", isRunning, ownedServices...)
	o.apply("ops", `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ops"}}`+nodeExporter)
	o.applyBackup("n1")
	n1 := o.node("n1")
	// Only the deployment needs the lab's drop-in. It gives the steps mounts of their own, which they do not have on a Pi.
	n1.must(o.t, "rm -f /etc/systemd/system/relevo-step@.service.d/pi.conf; systemctl daemon-reload")
	ok(o.t, n1.WriteFile(o.t.Context(), "/root/watch-old-paths", []byte(watchOldPaths), 0o644))
	n1.must(o.t, "systemd-run --unit watch-old-paths sh /root/watch-old-paths")
	o.console().types(o.t, "volume protect default/vaultwarden --yes --every 1h --copy-on n2", 0)
	n1.must(o.t, "systemctl is-active watch-old-paths; systemctl stop watch-old-paths")
	o.write(o.t, "protected", ownVault)
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED)...)
	o.waitProblem(api.CodeVolumeBackup) // and none for node-exporter
}

// editBackupServer has a backup whose container would not get relevo's mounts.
func (o *homeOwner) editBackupServer() {
	o.applyBackupServer("")
	o.waitProblem(api.CodeVolumeBackup, "HostToContainer")
	o.console().types(o.t, "volume protect docs --yes", 1, "deployment/server in ops would", "--accept-backup-gap")
	o.applyBackupServer(`"mountPropagation": "HostToContainer",`)
	o.waitProblem(api.CodeVolumeBackup)
	o.console().types(o.t, "volume protect docs --yes --every 1h --copy-on n2", 0)
	o.write(o.t, "protected", ownWiki)
	o.node("n1").must(o.t, readByServer+" | grep '"+o.texts[ownWiki]+"'")
}

func (o *homeOwner) moveAwayFromBackup() {
	o.console().repeat(o.t, "volume move vaultwarden --to n2 --yes", whileVolumeIsBusy)
	o.waitData(o.t, ownVault)
	o.writeAndCopy(o.t, "moved", ownVault)
	o.applyBackup("n2")
	o.checkBackup("n2", ownVault) // n2 also has the copies of docs.
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED)...)
	o.node("n1").must(o.t, readByServer+" | grep '"+o.texts[ownVault]+"'")
	o.node("n1").must(o.t, "! ls -d /var/lib/relevo-apps/*/aside-*") // Neither the server nor node-exporter has counted as a user.

	o.console().repeat(o.t, "volume copy vaultwarden --copy-on n3", whileVolumeIsBusy)
	o.node("n1").waitPrints(o.t, "cat /proc/mounts", "data-is-on-another-host")
	if _, succeeded := o.runBackup("n1"); succeeded {
		o.t.Error("the backup of n1 succeeds with an outdated copy")
	}
}

func (o *homeOwner) unprotectWithBackup() {
	o.console().repeat(o.t, "volume unprotect --yes docs", whileVolumeIsBusy)
	plan := strings.Join(strings.Fields(o.console().repeat(o.t, "volume unprotect --yes vaultwarden", whileVolumeIsBusy)), " ")
	o.checkFailureIsDue("n1")
	o.enterFrom(o.node("n1"), plan, "umount")
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED, ownVault)...)
	o.checkBackup("n2", ownVault)
}

// commitAdvice commits each manifest that relevo prints for a hostPath, and the change of the Deployment. That replaces
// the pod's patch for one service, and follows it for the other.
func (o *homeOwner) commitAdvice() {
	console := o.console()
	console.must(o.t, "kubectl -n ops delete cronjob,deployment --all")
	console.types(o.t, "volume adopt flows/etc n1:/etc", 1, "belongs to the host")
	twin := strings.NewReplacer("nodered", "twin", "30306", "30309", "8306", "8309", `"strategy": {"type": "Recreate"}, `, "")
	o.apply("twin", twin.Replace(ownNodeRED.manifest()))
	o.waitListed("the twin to run", isRunning, ownedService{namespace: "flows", name: "twin"})
	const files = " -f /root/git/nodered.json -f /root/git/twin.json"
	for _, name := range []string{"twin", "nodered"} {
		plan, _ := console.says(o.t, "workloads protect --dry-run "+name)
		committed := strings.NewReplacer("nodered", name, "30306", map[string]string{"twin": "30309", "nodered": "30306"}[name]).Replace(
			strings.Replace(ownNodeRED.manifest(), `"hostPath": {"path": "/srv/nodered", "type": "DirectoryOrCreate"}`, `"persistentVolumeClaim": {"claimName": "nodered-data"}`, 1))
		for _, m := range regexp.MustCompile(`echo '(.*)' \|`).FindAllStringSubmatch(plan, -1) {
			committed += m[1]
		}
		for _, command := range commandsIn(plan) {
			if name == "twin" && strings.Contains(command, `"volumes"`) {
				o.apply(name, committed)
			} else {
				o.enter(console, command)
			}
		}
		o.apply(name, committed)
	}
	check := func(when string) {
		o.t.Helper()
		o.t.Log(when)
		console.must(o.t, "kubectl diff --server-side --field-manager=reconciler"+files+"; "+applyAsReconciler+files+"; "+applyAsReconciler+"--force-conflicts"+files)
		o.waitData(o.t, ownNodeRED)
	}
	o.waitListed("the edit to help", wouldWait, ownNodeRED)
	check("protected")
	console.repeat(o.t, "volume move nodered --yes", whileVolumeIsBusy)
	check("moved")
	console.repeat(o.t, "volume unprotect flows --yes", whileVolumeIsBusy)
	check("unprotected")
}
