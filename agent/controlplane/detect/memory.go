package detect

import (
	"cmp"
	"fmt"
	"path/filepath"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health/storage"
)

// Duty describes what a board is to do in the cluster.
type Duty struct {
	Voter     bool   // it may vote
	Candidate bool   // it may run the control plane
	DataDir   string // of the agent, with its votes
	Datastore string // the file of the control plane's datastore; "" = there is none
}

// CheckState names the finding of [Duty.Remembered].
const CheckState = "state"

// StateAdvice tells a person what to do about a directory in memory.
const StateAdvice = "put relevo's folder (`data_dir`) on a disk of its own, or switch the overlay file system off with `sudo raspi-config`: docs/install.md, Read-only and overlay file systems, has the lines"

// Remount returns the command that makes a directory writable whose file system is mounted read-only.
func Remount(folder string) string {
	return "sudo mount -o remount,rw " + cmp.Or(storage.Under(folder).Point, "/")
}

// Remembered returns the part of a duty that a board can have, since it keeps over a boot what it writes.
// A voter that forgets its vote may give another one, and then there are two masters. A master that forgets
// its datastore loses the cluster's data, and a standby has its notes about mastership beside its vote.
//
// The finding tells what is missing and why. With forgets the agent's own state is in memory, whatever the
// duty is.
func (d Duty) Remembered(root string) (can Duty, forgets bool, f api.Finding) {
	f = api.Finding{Check: CheckState, Result: api.FindingOK, What: d.DataDir + " is kept over a boot"}
	kind, err := storage.InMemory(root, d.DataDir)
	if err != nil {
		return d, false, api.Finding{Check: CheckState, Result: api.FindingUnknown, What: "whether " + d.DataDir + " is kept over a boot cannot be seen: " + err.Error(), Do: "`findmnt -T " + d.DataDir + "` shows it: a tmpfs forgets"}
	}
	can = d
	if kind != "" {
		can.Voter, can.Candidate = false, false
		if d.Voter || d.Candidate {
			f = api.Finding{Check: CheckState, Result: api.FindingWrong, Do: StateAdvice,
				What: fmt.Sprintf("%s lies in memory (%s), so this host forgets at each boot what it promised: it has no vote and is no standby", d.DataDir, kind)}
		} else {
			f.What = fmt.Sprintf("%s lies in memory (%s), which does no harm on a host without a vote", d.DataDir, kind)
		}
		return can, true, f
	}
	if !d.Candidate || d.Datastore == "" {
		return can, false, f
	}
	if kind, err = storage.InMemory(root, filepath.Dir(d.Datastore)); err == nil && kind != "" {
		can.Candidate = false
		f = api.Finding{Check: CheckState, Result: api.FindingWrong, Do: StateAdvice,
			What: fmt.Sprintf("%s lies in memory (%s), so as the master this host would lose the cluster's data at a boot: it is no standby", filepath.Dir(d.Datastore), kind)}
	}
	return can, false, f
}
