package status

import (
	"context"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
)

// Doctor inspects this host, and lets every other member try to reach it. It reports first what this agent knows
// already, and last what waits longest for a host that is down.
func (r *Reporter) Doctor(ctx context.Context, report func(...api.Finding)) {
	answers := make(chan []reached, 1)
	go func() { answers <- r.askReach(ctx) }()
	report(r.agentFindings()...)
	inspected, measured := r.inspectAndMeasure(ctx)
	if !measured {
		report(notMeasured(r.parts.Monitor.Latest().At))
	}
	in := r.observe(ctx, awaitMute)
	facts, master, _ := r.parts.Readiness.Programs()
	findings := in.diagnose(merge(in), facts)
	doubtControlPlane(findings, inspected, master != "" || r.cluster.Phase() != lease.Standby)
	report(findings...)
	report(r.networkFindings(ctx, in.knocks, <-answers)...)
}

// inspectAndMeasure renews what this agent knows of its host, and reports which of the two ended in time.
func (r *Reporter) inspectAndMeasure(ctx context.Context) (inspected, measured bool) {
	ctx, cancel := context.WithTimeout(ctx, reachWait-cluster.SummaryLimit)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		r.parts.Readiness.InspectNow(ctx)
		inspected = ctx.Err() == nil
	})
	measured = r.parts.Monitor.MeasureNow(ctx)
	wg.Wait()
	return inspected, measured
}

// doubtControlPlane takes the ok from the check of the control plane, unless all of it has run.
func doubtControlPlane(findings []api.Finding, inspected, compared bool) {
	for i := range findings {
		f := &findings[i]
		switch {
		case f.Check != ControlPlaneCheck || f.Result != api.FindingOK:
		case !inspected:
			f.Result = api.FindingUnknown
			f.What = "it could not be inspected in time; the last inspection found no fault"
			f.Do = "run `relevo doctor` again; if this stays, the master does not answer, or a disk hangs (`journalctl -k`)"
		case !compared:
			*f = NotCompared
		}
	}
}

// ControlPlaneCheck is the check of what this host needs to run the control plane.
const ControlPlaneCheck = "control plane"

// NotCompared is its result on a standby that finds nothing wrong, and knows nothing of the master.
var NotCompared = api.Finding{
	Check:  ControlPlaneCheck,
	Result: api.FindingUnknown,
	What:   "its programs and settings were not compared with the master's, which are not known here",
	Do:     "run `sudo relevo doctor` again while the agent runs and the master answers",
}

// agentFindings returns what the parts and features of this agent find.
func (r *Reporter) agentFindings() (out []api.Finding) {
	if err := r.cluster.Pool.Err(); err != nil {
		out = append(out, api.Finding{Check: "names", Result: api.FindingWrong, What: err.Error(), Do: renameAdvice})
	}
	out = append(out, r.leaseFindings()...)
	switch {
	case r.host == nil || r.cluster.Phase() != lease.Standby:
	case r.host.AlwaysHot():
		out = append(out, describeHot(r.host.Hot.Hot()))
	case r.host.Hot != nil:
		out = append(out, api.Finding{Check: hotCheck, Result: api.FindingOK, What: "the API server starts only when the master falls silent: " + r.host.NotHotReason})
	}
	if c := r.cluster.Live.Load().Candidate; c != nil {
		out = append(out, describePodFailover(c.PodFailover))
	}
	for _, f := range r.parts.Features.Findings {
		out = append(out, f.Findings()...)
	}
	if r.usesMDNS() {
		out = append(out, unlessBlind(r.parts.Services.NeighbourFinding(), r.cluster.Announcements.Backend()))
	}
	return out
}

func (r *Reporter) usesMDNS() bool { return r.cluster.Config.MDNS.Backend != "off" }

// networkFindings tells how the other members reach this host, and how they differ from it.
func (r *Reporter) networkFindings(ctx context.Context, k knocks, answers []reached) (out []api.Finding) {
	if f, ok := k.finding(); ok && (len(answers) == 0 || len(k.membersThatAre(filtered)) > 0) {
		out = append(out, f)
		if len(answers) == 0 {
			return out
		}
	}
	if len(answers) == 0 {
		out = append(out, api.Finding{
			Check:  "ports",
			Result: api.FindingUnknown,
			What:   "not tried: no other member is alive",
			Do:     "switch another host on, or add one with `sudo relevo token create`",
		})
		return out
	}
	_, open := r.portsAdvice(ctx)
	out = append(out, r.compareWithMembers(answers, open, k)...)
	if r.usesMDNS() {
		out = append(out, checkMDNS(answers))
	}
	return out
}

// unlessBlind returns what mDNS has shown, which is not ok while no backend of mDNS works.
func unlessBlind(f api.Finding, backend string) api.Finding {
	if f.Result != api.FindingOK || backend != "" {
		return f
	}
	return api.Finding{Check: f.Check, Result: api.FindingUnknown, What: "not checked: mDNS does not work on this host", Do: "`journalctl -u relevo` and `systemctl status avahi-daemon` tell why"}
}

// notMeasured tells that the conditions of this host are those of an earlier moment.
func notMeasured(last time.Time) api.Finding {
	f := api.Finding{
		Check:  "measurements",
		Result: api.FindingUnknown,
		What:   "this host was not measured yet",
		Do:     "run `relevo doctor` again; if this stays, `journalctl -k` tells whether a disk hangs",
	}
	if !last.IsZero() {
		f.What = "this host could not be measured in time: what is said of its disks, memory and units is from " + last.Format(time.TimeOnly)
	}
	return f
}

func describePodFailover(on bool) api.Finding {
	f := api.Finding{Check: "pod failover", Result: api.FindingOK, What: "pods of a lost host leave the endpoints within seconds, and those without data are replaced"}
	if !on {
		f.What = "Kubernetes sends requests to a lost host for about a minute, and replaces its pods after six; to cut both to seconds, " +
			"on each candidate write `pod_failover: true` under `candidate:` " + api.InConfig + ", then `sudo systemctl reload relevo`"
	}
	return f
}

const hotCheck = "hot standby"

// describeHot tells whether a takeover has to wait for the start of the API server.
func describeHot(hot bool, memory int64, why string) api.Finding {
	f := api.Finding{Check: hotCheck, Result: api.FindingOK}
	switch {
	case hot:
		f.What = fmt.Sprintf("the API server runs already, on the replica; it takes %d MB of memory", memory/1e6)
	case why == "":
		f.What = "the API server starts on the replica when that has been complete for half a minute"
	default:
		f.What = "a takeover has to start the API server first: " + why
	}
	return f
}
