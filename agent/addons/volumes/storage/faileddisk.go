package storage

import (
	"errors"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
)

// A host whose disk has failed can run no step, save no record and keep no copy. It still counts as alive: its pods may
// run, so a volume leaves it only when its agent has frozen them (surrender.go).

var errDiskFailed = errors.New("its disk has failed")

// dataDiskError is the failure of the disk with a workload's directory, on a host that can still run steps.
type dataDiskError struct{ host, why string }

func (e dataDiskError) Error() string { return e.host + ": " + e.why }

// isDataDiskError reports whether an error is the failure of a data disk on a host.
func isDataDiskError(err error, host string) bool {
	failure, ok := errors.AsType[dataDiskError](err)
	return ok && failure.host == host
}

// diskFailed reports whether a host answers, and says that its disk has failed.
func diskFailed(hosts Hosts, name string) bool {
	member, _ := hosts.Member(name)
	return member.Status == gossip.Alive && cluster.DiskFailed(member)
}

// Usable reports whether a host answers, and has a disk that works.
func Usable(hosts Hosts, name string) bool { return hosts.Alive(name) && !diskFailed(hosts, name) }

// requirePrimaryDisk refuses the request if the primary's disk has failed. It reports whether that disk works.
func (d *Draft) requirePrimaryDisk() bool {
	if diskFailed(d.Hosts, d.Record.Primary.Host) {
		situation := d.controller.situationOf(d.Record, d.controller.stateOf(d.Record.Name))
		d.Refuse("%s", explain(situation.Problem(plan.DecideRecovery(situation))))
		return false
	}
	return true
}
