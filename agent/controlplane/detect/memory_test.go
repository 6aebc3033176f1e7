package detect

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestRemount checks that the command names the mount point, which need not be / or the directory itself.
func TestRemount(t *testing.T) {
	if got := Remount("/proc/self/none"); got != "sudo mount -o remount,rw /proc" {
		t.Error(got)
	}
}

// TestRemembered checks which duties a board loses because it forgets.
func TestRemembered(t *testing.T) {
	const (
		data  = "/var/lib/relevo"
		store = "/var/lib/rancher/k3s/server/db/state.db"
		card  = "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n"
		// What raspi-config made up to Raspberry Pi OS 11.
		overlay = "24 1 0:23 / / rw - overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work\n"
		usb     = "60 24 8:1 / /var/lib/relevo rw - ext4 /dev/sda1 rw\n"
	)
	all := Duty{Voter: true, Candidate: true, DataDir: data, Datastore: store}
	votes := Duty{Voter: true, DataDir: data, Datastore: store}
	for name, c := range map[string]struct {
		mounts              string
		duty                Duty
		voter, leads, wrong bool
		forgets             bool
		what                string
	}{
		"a card":                            {card, all, true, true, false, false, "is kept"},
		"an overlay":                        {overlay, all, false, false, true, true, data + " lies in memory (an overlay"},
		"an overlay, and a vote":            {overlay, votes, false, false, true, true, "no vote"},
		"an overlay, and no duty":           {overlay, Duty{DataDir: data}, false, false, false, true, "no harm"},
		"the state on a disk":               {overlay + usb, votes, true, false, false, false, "is kept"},
		"the state on a disk, and no more":  {overlay + usb, all, true, false, true, false, "/var/lib/rancher/k3s/server/db lies in memory"},
		"only the datastore in a RAM disk":  {card + "61 24 0:50 / /var/lib/rancher rw - tmpfs tmpfs rw\n", all, true, false, true, false, "as the master"},
		"mounts that cannot be read at all": {"", all, true, true, false, false, "cannot be seen"},
	} {
		files := map[string]string{"proc/self/mountinfo": c.mounts}
		if c.mounts == "" {
			files = nil
		}
		can, forgets, f := c.duty.LimitToPersistent(board(t, files))
		if can.Voter != c.voter || can.Candidate != c.leads || forgets != c.forgets || (f.Result == api.FindingWrong) != c.wrong || (f.Result == api.FindingOK) != (f.Do == "") || !strings.Contains(f.What, c.what) {
			t.Errorf("%s: %+v, forgets: %v, %+v", name, can, forgets, f)
		}
	}
}
