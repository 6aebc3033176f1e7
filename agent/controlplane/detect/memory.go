package detect

import (
	"cmp"
	"fmt"
	"path/filepath"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health/storage"
)

// Duty describes the roles that a host is configured to have, and where it keeps their state.
type Duty struct {
	Voter     bool   // it may vote
	Candidate bool   // it may run the control plane
	DataDir   string // of the agent, with its votes
	Datastore string // the file of the control plane's datastore; "" = there is none
}

// CheckState names the finding of [Duty.LimitToPersistent].
const CheckState = "state"

// StateAdvice is the advice for a directory that is on a file system in memory.
const StateAdvice = "put relevo's folder (`data_dir`) on a disk of its own, or switch the overlay file system off with `sudo raspi-config`: docs/install.md, Read-only and overlay file systems, has the lines"

// Remount returns the command that makes a directory writable whose file system is mounted read-only.
func Remount(folder string) string {
	return "sudo mount -o remount,rw " + cmp.Or(storage.Under(folder).Point, "/")
}

// LimitToPersistent returns the roles of d that this host may keep, given which of its directories survive a boot. If
// relevo's data directory is on a file system in memory, the host can be neither voter nor candidate: a voter that
// forgets its vote may vote again, which allows two masters, and a standby keeps its records of mastership in the same
// directory. If only the datastore is in memory, it cannot be a candidate, since it would lose the cluster's data as
// the master.
//
// stateInMemory reports that relevo's data directory is in memory, whatever the roles. The finding tells which role is
// lost, and why.
func (d Duty) LimitToPersistent(root string) (allowed Duty, stateInMemory bool, f api.Finding) {
	f = api.Finding{Check: CheckState, Result: api.FindingOK, What: d.DataDir + " is kept over a boot"}
	memoryFS, err := storage.InMemory(root, d.DataDir)
	if err != nil {
		return d, false, api.Finding{Check: CheckState, Result: api.FindingUnknown, What: "whether " + d.DataDir + " is kept over a boot cannot be seen: " + err.Error(), Do: "`findmnt -T " + d.DataDir + "` shows it: a tmpfs forgets"}
	}
	allowed = d
	if memoryFS != "" {
		allowed.Voter = false
		allowed.Candidate = false
		if d.Voter || d.Candidate {
			f = api.Finding{Check: CheckState, Result: api.FindingWrong, Do: StateAdvice,
				What: fmt.Sprintf("%s lies in memory (%s), so this host forgets at each boot what it promised: it has no vote and is no standby", d.DataDir, memoryFS)}
		} else {
			f.What = fmt.Sprintf("%s lies in memory (%s), which does no harm on a host without a vote", d.DataDir, memoryFS)
		}
		return allowed, true, f
	}
	if !d.Candidate || d.Datastore == "" {
		return allowed, false, f
	}
	if memoryFS, err = storage.InMemory(root, filepath.Dir(d.Datastore)); err == nil && memoryFS != "" {
		allowed.Candidate = false
		f = api.Finding{Check: CheckState, Result: api.FindingWrong, Do: StateAdvice,
			What: fmt.Sprintf("%s lies in memory (%s), so as the master this host would lose the cluster's data at a boot: it is no standby", filepath.Dir(d.Datastore), memoryFS)}
	}
	return allowed, false, f
}
