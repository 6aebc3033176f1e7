package simulation

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

const daemonSetsPath = "/apis/apps/v1/daemonsets"

// runBackupJob gives the owner a server that saves some directories of n2, and gets no later mounts.
func (o *operator) runBackupJob(dirs ...string) {
	var volumes, mounts []string
	for _, dir := range dirs {
		volumes = append(volumes, fmt.Sprintf(`{"name": %q, "hostPath": {"path": %[1]q}}`, dir))
		mounts = append(mounts, fmt.Sprintf(`{"name": %q, "mountPath": %[1]q}`, dir))
	}
	o.Objects[daemonSetsPath] = listOf(object(`{"metadata": {"namespace": "ops", "name": "nightly"}, "spec": {"template": {"spec":
		{"nodeName": "n2", "volumes": [%s], "containers": [{"args": [%q], "volumeMounts": [%s]}]}}}}`, strings.Join(volumes, ","), strings.Join(dirs, " "), strings.Join(mounts, ",")))
}

// inBackup checks that a claim is still a directory below k3s's storage.
func (o *operator) inBackup(claim string) {
	if info, err := os.Lstat(o.machine("n2").run + storageDir + o.volumeOf(claim).Metadata.Name); err != nil || !info.IsDir() {
		o.violate("EMPTY BACKUP: it lacks the claim %s", claim)
	}
}

func protectBesideBackup(o *operator) {
	o.runBackupJob(storageDir)
	o.types("volume protect notes")
	o.pass(time.Minute)
	o.inBackup(claimName)
}

func TestBackupJobNeedsConsent(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		protectBesideBackup(o)
		o.refused("volume protect notes", "daemonset/nightly in ops")
		o.warns("volume protect notes --accept-backup-gap", "HostToContainer")
		o.must("volume protect notes --accept-backup-gap")

		o.provision("old", "n2")
		o.pass(time.Minute)
		o.inBackup("old")
		o.reports(api.CodeVolumeExposed, "")
		o.must("volume protect notes --accept-backup-gap")

		o.deleteClaim("old") // A claim that has to wait holds no other change up.
		o.provision("new", "n2")
		o.pass(time.Minute)
		o.inBackup("new")
		if r := o.record(); len(r.Claims) != 1 {
			o.violate("the record has %q", r.ClaimNames())
		}
		o.runBackupJob(storageDir, "/var/lib/relevo-apps")
		o.pass(6 * time.Minute)
		o.lists("data-notes-0 n2 true; new n2 true")
	})
}

func TestUnprotectTellsWhereTheDataGoes(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		old := o.volumeOf(claimName).Path()
		o.must("volume protect notes --copy-on n3")
		o.must("volume move notes")
		o.warns("volume unprotect notes", "stays on n3")
		os.MkdirAll(o.machine("n3").run+old, 0o700)
		o.warns("volume unprotect notes", "cannot return to "+old+" on n3")
	})
}

func TestAdviceForARefusedClaimIsAccepted(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		volume := o.volumeOf(claimName)
		volume.Metadata.Labels = map[string]string{"meta.helm.sh/release-name": "notes"}
		o.Objects[volumesPath+"/"+volume.Metadata.Name] = encode(volume)
		plan, _ := o.types("volume protect notes")
		o.follow(strings.Join(plan.Obstacles, "; "))
	})
}

func TestParentVolumeIsNoObstacle(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.provision("all", "n2")
		parent := o.volumeOf("all")
		parent.Spec.Local.Path = storageDir
		o.Objects[volumesPath+"/"+parent.Metadata.Name] = encode(parent)
		o.must("volume protect notes --exclude all")
		o.refused("volume protect notes --include all", "shares "+storageDir)
	})
}

func TestAdopt(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		os.MkdirAll(o.machine("n2").run+"/srv/flows", 0o700)
		os.MkdirAll(o.machine("n2").run+"/etc/flows", 0o700)
		os.MkdirAll(o.machine("n2").run+"/srv/flows/sub", 0o700)
		os.Symlink("flows", o.machine("n2").run+"/srv/link")
		os.Symlink(".", o.machine("n2").run+"/srv/here")
		os.MkdirAll(o.machine("n2").run+"/srv/top/real", 0o700)
		os.Symlink("top/real", o.machine("n2").run+"/srv/short")
		for _, c := range []struct{ claim, where, refusal string }{
			{"notes", "n2:/srv/flows", "NAMESPACE/NAME"},
			{"notes/flows", "n2:srv", "pi2:/srv/data"},
			{"notes/flows", "n9:/srv/flows", "not a Node"},
			{"notes/flows", "n3:/srv/flows", "no such file"},
			{"notes/flows", "n2:/etc/flows", "belongs to the host"},
			{"notes/flows", "n2:" + storageDir, "directory of the PersistentVolume"},
			{"notes/" + claimName, "n2:/srv/flows", "that claim exists"},
			{"notes/flows", "n2:/srv/flows", ""},
			{"notes/flows", "N2:/srv/flows/", ""},
			{"notes/flows", "n2:/srv/other", "notes-flows exists"},
			{"notes/other", "n2:/srv/flows", "directory of the PersistentVolume"},
			{"notes/other", "n2:/srv/link", "has the directory of the PersistentVolume notes-flows"},
			{"notes/other", "n2:/srv/here/flows", "has the directory of the PersistentVolume notes-flows"},
			{"notes/other", "n2:/srv/flows/sub", "lies in the directory of the PersistentVolume notes-flows"},
			{"notes/other", "n2:/srv/link/sub", "lies in the directory of the PersistentVolume notes-flows"},
			{"notes/short", "n2:/srv/short", ""},
			{"notes/other", "n2:/srv/top/real", "has the directory of the PersistentVolume notes-short"},
			{"notes/other", "n2:/srv/top", "has the directory of the PersistentVolume notes-short"},
		} {
			if _, err := o.volumes().Adopt(o.t.Context(), c.claim, c.where); (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				o.violate("%+v: %v", c, err)
			}
		}
	})
}
