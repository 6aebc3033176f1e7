package steps

import (
	"context"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// newSource returns the sending end for a directory. With args.Trace it has the kernel's help in finding changed blocks.
// end takes the token of the transfer, and returns the values of [Copy.Traced] and [Copy.FullRead].
func (t *task) newSource(dir string) (source mirror.Source, end func(token uint64) (bool, string)) {
	source = mirror.Source{Dir: dir, MountID: t.host.mountID(dir), Recheck: t.args.Recheck}
	if !t.args.Trace || t.host.Traces == nil {
		return source, func(uint64) (bool, string) { return false, "" }
	}
	tracker := t.host.Traces.Track(t.args.Name, dir)
	source.Tracker = tracker
	return source, func(token uint64) (bool, string) {
		traced, doubt := tracker.End(token)
		if doubt != nil {
			return traced, doubt.Error()
		}
		return traced, ""
	}
}

// collectTraces empties the kernel's lists of writes.
func (t *task) collectTraces(context.Context) error {
	if t.host.Traces == nil {
		return nil
	}
	return t.host.Traces.Collect()
}

// endTrace ends the tracing for a workload whose data this host no longer copies.
func (t *task) endTrace() {
	if t.host.Traces == nil {
		return
	}
	if err := t.host.Traces.Forget(t.args.Name); err != nil {
		t.report.Warn("keeps tracing the writes to its disk until its next boot: " + err.Error())
	}
}
