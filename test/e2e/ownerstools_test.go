//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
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
		{"consent", (*homeOwner).consentToBackupGap},
		{"edit", (*homeOwner).editBackup},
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

func (o *homeOwner) applyBackup(host string, edited bool) {
	o.t.Helper()
	o.apply("backup-"+host, backupJob(host, edited))
}

// backupJob returns the CronJob that saves the volumes of a host, with or without the edit that relevo advises.
func backupJob(host string, edited bool) string {
	volumes := `{"name": "storage", "hostPath": {"path": "` + storagePath + `", "type": "DirectoryOrCreate"}}, {"name": "out", "hostPath": {"path": "/var/tmp"}}`
	mounts := `{"name": "storage", "mountPath": "/storage", "readOnly": true}, {"name": "out", "mountPath": "/out"}`
	command := "tar cf /out/backup.tar /storage"
	if edited {
		volumes += `, {"name": "relevo", "hostPath": {"path": "/var/lib/relevo-apps"}}`
		mounts += `, {"name": "relevo", "mountPath": "/var/lib/relevo-apps", "readOnly": true}`
		command += " $(ls -d /var/lib/relevo-apps/*/data)"
	}
	return fmt.Sprintf(`{"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"namespace": "ops", "name": "backup-%s"},
		"spec": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": {"spec": {"restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": %[1]q},
		"volumes": [%s], "containers": [{"name": "tar", "image": %q, "command": ["sh", "-c", %q], "volumeMounts": [%s]}]}}}}}}`,
		host, volumes, hosts.Busybox, command, mounts)
}

// checkBackup runs the backup of a host. It has to have the data of these services once, and none of the others.
func (o *homeOwner) checkBackup(host string, want ...ownedService) {
	o.t.Helper()
	content := o.runBackup(host)
	for _, s := range ownedExcept(ownJellyfin, ownNodeRED) {
		if count := strings.Count(content, o.texts[s]); count > 1 || (count == 1) != slices.Contains(want, s) {
			o.t.Errorf("the backup of %s has the data of %s %d times", host, s, count)
		}
	}
}

// runBackup returns the names and the content of the files that the backup of a host saves.
func (o *homeOwner) runBackup(host string) string {
	o.t.Helper()
	job := fmt.Sprint("run-", time.Now().UnixNano())
	o.console().must(o.t, "kubectl -n ops create job "+job+" --from=cronjob/backup-"+host+"; kubectl -n ops wait --for=condition=complete --timeout=60s job/"+job)
	content := o.node(host).must(o.t, "tar tf /var/tmp/backup.tar; tar xOf /var/tmp/backup.tar")
	o.t.Logf("the backup of %s:\n%s", host, content)
	return content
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

func (o *homeOwner) consentToBackupGap() {
	o.waitHealed()
	o.waitListed("all to run", isRunning, ownedServices...)
	o.apply("ops", `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ops"}}`+nodeExporter)
	o.applyBackup("n1", false)
	const job = "cronjob/backup-n1 in ops would"
	o.console().types(o.t, "workloads protect --all --yes", 1, job, "--accept-backup-gap", "/var/lib/relevo-apps/*/data")
	o.console().types(o.t, "volume protect docs --yes", 1, job)
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED)...)
	o.waitProblem(api.CodeVolumeBackup)

	o.console().types(o.t, "workloads protect vaultwarden --yes --accept-backup-gap", 0, job, "a backup on the host")
	o.console().types(o.t, "volume protect docs --yes --accept-backup-gap --copy-on n2", 0, job, "a backup on the host")
	o.checkBackup("n1", ownBroker, ownZigbee, ownDatabase, ownHass)
	o.waitProblem(api.CodeVolumeBackup, "default/vaultwarden") // and none for node-exporter
	o.read("cronjob/backup-n1 in ops does not get")
}

func (o *homeOwner) editBackup() {
	dir := storagePath + "/pvc-new"
	o.node("n1").must(o.t, "mkdir "+dir+"; echo new >"+dir+"/text")
	volume := strings.Replace(fmt.Sprintf(wikiVolume, "new", "local", dir, "n1"), `"namespace": "wiki"`, `"namespace": "docs"`, 1)
	o.kubeDo(o.t, http.MethodPost, "/api/v1/persistentvolumes", volume)
	o.kubeDo(o.t, http.MethodPost, "/api/v1/namespaces/docs/persistentvolumeclaims", `{"metadata": {"name": "new-wiki-0"}, "spec": `+wikiClaim+`}`)
	o.waitProblem(api.CodeVolumeExposed, "cronjob/backup-n1")
	o.node("n1").must(o.t, "test ! -L "+dir)

	o.applyBackup("n1", true)
	o.waitProblem(api.CodeVolumeBackup)
	o.node("n1").waitPrints(o.t, "readlink "+dir, "relevo-apps") // The new claim joins by itself now.
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED)...)
}

func (o *homeOwner) moveAwayFromBackup() {
	o.console().repeat(o.t, "volume move vaultwarden --to n2 --yes", whileVolumeIsBusy)
	o.waitProblem(api.CodeVolumeBackup, "run the same job on n2")
	o.applyBackup("n2", true)
	o.waitProblem(api.CodeVolumeBackup)
	o.checkBackup("n2", ownVault) // n2 also has the copies of docs.
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED, ownVault)...)
}

func (o *homeOwner) unprotectWithBackup() {
	o.applyBackup("n2", false) // like a job that is created later
	problems := o.waitProblem(api.CodeVolumeBackup, "cronjob/backup-n1", "cronjob/backup-n2")
	o.enterFrom(o.console(), problems[1].Do, "annotate")
	o.waitProblem(api.CodeVolumeBackup, "cronjob/backup-n1")
	o.applyBackup("n1", false)
	o.node("n1").must(o.t, "cd "+storagePath+"; rm pvc-new; mkdir pvc-new")
	for name, want := range map[string]string{"docs": "new-wiki-0 cannot return to " + storagePath, "vaultwarden": "stays on n2"} {
		if plan := o.console().repeat(o.t, "volume unprotect --yes "+name, whileVolumeIsBusy); !strings.Contains(strings.Join(strings.Fields(plan), " "), want) {
			o.t.Errorf("the plan does not say %q", want)
		}
	}
	o.waitProblem(api.CodeVolumeBackup)
	o.checkBackup("n1", ownedExcept(ownJellyfin, ownNodeRED, ownVault)...)
	o.checkBackup("n2", ownVault)
}

// commitAdvice commits each manifest that relevo prints for a hostPath, and the change of the Deployment. That replaces
// the pod's patch for one service, and follows it for the other.
func (o *homeOwner) commitAdvice() {
	console := o.console()
	console.must(o.t, "kubectl -n ops delete cronjob --all")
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
	o.waitListed("the edit to help", wouldMove, ownNodeRED)
	check("protected")
	console.repeat(o.t, "volume move nodered --yes", whileVolumeIsBusy)
	check("moved")
	console.repeat(o.t, "volume unprotect flows --yes", whileVolumeIsBusy)
	check("unprotected")
}
