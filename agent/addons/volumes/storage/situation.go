package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// This file gathers the facts for [plan.DecideRecovery]. A status must not wait, so those that take requests are
// fetched in the background, and only while a primary has a fault.

const (
	examineEvery = time.Minute
	// stuckAfter is well above the default grace period of a pod.
	stuckAfter = 90 * time.Second
	// kubeletSilence is one renewal of a Node's lease, one poll, and some slack.
	kubeletSilence = 20 * time.Second
)

// examination is what `relevo lost` would find for a record whose primary has a fault.
type examination struct {
	at       time.Time
	from, to string
	complete bool // no request has failed
	obstacle plan.Obstacle
	noMaster string
}

// examinationOf returns the last examination if it is recent, and about the record's present hosts.
func (s workerState) examinationOf(record *plan.Record) examination {
	outdated := time.Since(s.examined.at) > 3*examineEvery
	if outdated || record.Copy == nil || s.examined.from != record.Primary.Host || s.examined.to != record.Copy.Place.Host {
		return examination{}
	}
	return s.examined
}

// situationOf returns what is known of a record and its hosts. It makes no request.
func (c *Controller) situationOf(record *plan.Record, state workerState) plan.Situation {
	s := plan.Situation{
		Name:       record.Name,
		Host:       record.Primary,
		Fault:      c.faultOf(record, state),
		Copy:       copyStateOf(c.Hosts, record),
		Recovering: record.Work.Recovers(),
		Declared:   record.Work.Recovers() && record.DeclaredOff != "",
		Refills:    record.DeclaredOff == record.Primary.Host && !c.Hosts.Paused(),
		Leaving:    record.Work.Leaves(),
		Stuck:      state.whyStuck(),
		Parked:     record.Work.IsParked(),
	}
	if s.Fault == plan.FaultOff && c.recoveryIsDue(record, state) {
		s.Recovering = true
		s.Declared = true
	}
	if s.Parked {
		s.OverdueAt = record.OverdueAt()
	}
	if state.departure.host == record.Primary.Host && (record.StandsBy() || s.Parked) { // No drain renews the request of another.
		s.Stays = state.departure.refusal
	}
	if work := record.Work; work != nil && work.Step() == plan.Back && !c.Hosts.Alive(work.Target.Host) {
		s.StuckOn = work.Target.Host
	}
	if c.Hosts.WasRemoved(record.Primary.Host) && s.Fault.Silences() {
		s.Membership = plan.Removed
	} else if member, _ := c.Hosts.Member(record.Primary.Host); member.Status == gossip.Left {
		s.Membership = plan.Departed
	}
	if s.Copy != plan.NoCopy {
		s.CopyHost = record.Copy.Place.Host
		s.CopyAge = c.Hosts.Now().Sub(copyCurrentAt(record, state))
	}
	if found := state.examinationOf(record); s.Fault != plan.NoFault {
		s.Obstacle = found.obstacle
		s.NoMaster = found.noMaster
	}
	if s.Fault == plan.FaultFull {
		s.Shortage = state.pressure.shortage
		s.Obstacle = plan.Obstacle{Why: state.pressure.refusal}
	}
	if record.Failed != nil {
		s.Failed = plan.Obstacle{Why: record.Failed.Why, Override: state.override}
	}
	if record.NeedsLease() {
		s.Failover = &plan.FailoverState{
			Forecast:   c.forecastFailover(record, state),
			Last:       state.guard.decision,
			Overdue:    state.guard.decision.Waits() && time.Since(state.guard.since) >= c.Hosts.VolumeLease().ExpiryWait(),
			Possible:   record.CanFailOver(),
			Begun:      record.RevokesLease(),
			Paused:     c.Hosts.Paused(),
			Unchecked:  !state.target.checked || state.target.host != s.CopyHost,
			Unsuitable: state.targetReport(record).unsuitable,
			Lacks:      state.targetReport(record).Lacks,
		}
	}
	return s
}

// recoveryIsDue reports whether the worker is about to begin the recovery from a primary that is off. Until it has
// saved that, the record looks like one that needs a restore, which would then be refused as busy.
func (c *Controller) recoveryIsDue(record *plan.Record, state workerState) bool {
	workerFails := record.Work == nil && state.progress != ""
	if workerFails || time.Since(state.recoveryFailedAt) < RetryAfter {
		return false
	}
	next := record.Clone()
	return next.HandleHostsOff(c.workloadOf(record.Name), c.hostStates(*record), "") && next.Work.Recovers()
}

// situationWithOutlook adds whether the cluster could carry out a failover that is otherwise ready. That takes requests.
func (c *Controller) situationWithOutlook(record *plan.Record, state workerState) plan.Situation {
	s := c.situationOf(record, state)
	if s.Failover != nil && !s.Failover.Forecast.Waits() && s.Fault == plan.NoFault {
		outlook := c.Outlook()
		s.NoMaster = outlook.WhyNoMaster(record.Primary.Host)
		s.NotLost = outlook.WhyNotLost(record.Primary.Node)
	}
	return s
}

func (c *Controller) faultOf(record *plan.Record, state workerState) plan.Fault {
	host := record.Primary.Host
	switch {
	case c.PrimaryIsOff(record):
		return plan.FaultOff
	case !c.Hosts.Alive(host) && c.kubeletRuns(record.Primary.Node):
		return plan.FaultAgent
	case !c.Hosts.Alive(host):
		return plan.FaultSilent
	case diskFailed(c.Hosts, host):
		return plan.FaultDisk
	case !record.WantsCopies(): // Only a copy looks at the data, so the findings below may be outdated.
		return plan.NoFault
	case isDataDiskError(state.copyErr, host):
		return plan.FaultDataDisk
	case state.deadMountOn == host && record.ShouldRun():
		return plan.FaultDeadMount
	case state.dataIsGone():
		return plan.FaultDataGone
	case state.pressure.host == host && state.pressure.planned:
		return plan.FaultFull
	}
	return plan.NoFault
}

// dataIsGone reports whether the last copy has found no data on the primary.
func (s workerState) dataIsGone() bool {
	loss, _ := errors.AsType[dataLossError](s.copyErr)
	return loss.gone
}

// whyStuck returns the error of a step that should have ended long ago, or "".
func (s workerState) whyStuck() string {
	work := s.record.Work
	if work == nil || time.Since(s.revisedAt) < stuckAfter || slices.Contains([]string{plan.Pull, plan.CopyData, plan.Overdue, plan.Await}, work.Step()) {
		return ""
	}
	return s.progress
}

func copyStateOf(hosts Hosts, record *plan.Record) plan.CopyState {
	switch {
	case record.Copy == nil || hosts.WasRemoved(record.Copy.Place.Host):
		return plan.NoCopy
	case !hosts.Alive(record.Copy.Place.Host):
		return plan.CopyHostSilent
	case diskFailed(hosts, record.Copy.Place.Host):
		return plan.CopyDiskFailed
	}
	return plan.CopyUsable
}

// heartbeat is the lease of a Node whose agent is silent.
type heartbeat struct {
	written   time.Time
	renewedAt time.Time // when written was last seen to change
}

// kubeletRuns reports whether a kubelet has outlived its agent. A Node stays Ready for most of a minute after a power
// cut, so only a renewal of its lease proves that.
func (c *Controller) kubeletRuns(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.heartbeats[node].renewedAt) < kubeletSilence
}

// updateHeartbeats reads the leases of the silent primaries that Kubernetes has not given up.
func (c *Controller) updateHeartbeats(records []plan.Record, nodes []kube.Node) {
	heartbeats := map[string]heartbeat{}
	for _, record := range records {
		node, found := NodeNamed(nodes, record.Primary.Node)
		if _, done := heartbeats[node.Name]; done || !found || node.Unheard || node.Off || c.Hosts.Alive(record.Primary.Host) {
			continue
		}
		nodeLease, err := c.Kube.NodeLease(c.ctx, node.Name)
		if err != nil {
			continue // Without the proof, the host counts as silent.
		}
		beat, known := c.heartbeats[node.Name] // Only this goroutine writes the field.
		if known && !nodeLease.Written.Equal(beat.written) {
			beat.renewedAt = time.Now()
		}
		beat.written = nodeLease.Written
		heartbeats[node.Name] = beat
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heartbeats = heartbeats
}

// examinationDue reports whether a record waits for a person, and has no recent examination.
func (c *Controller) examinationDue(record plan.Record) bool {
	state := c.stateOf(record.Name)
	if !record.ShouldRun() || record.Copy == nil || time.Since(state.examinationOf(&record).at) < examineEvery {
		return false
	}
	s := c.situationOf(&record, state)
	return s.Copy == plan.CopyUsable && s.Fault != plan.FaultFull && !s.IsStuck() && len(plan.DecideRecovery(s).Remedies) > 0
}

// runExaminations takes one record at a time, which leaves the API to those that fail over.
func (c *Controller) runExaminations() {
	for wait.On(c.ctx, c.wakeExaminer) {
		for _, record := range c.knownRecords() {
			if !c.examinationDue(record) {
				continue
			}
			found := c.examine(&record)
			c.mu.Lock()
			if w := c.workers[record.Name]; w != nil {
				w.state.examined = found
			}
			c.mu.Unlock()
		}
	}
}

// examine runs the checks of `relevo lost`, so that the command is advised only if it would help.
func (c *Controller) examine(record *plan.Record) examination {
	ctx, cancel := context.WithTimeout(kube.WithView(c.ctx), askTimeout)
	defer cancel()
	place := record.Copy.Place
	found := examination{at: time.Now(), from: record.Primary.Host, to: place.Host}
	if diskFailed(c.Hosts, found.from) { // It may be the master still.
		found.noMaster = c.Outlook().WhyNoMaster(found.from)
	}
	err := c.checkOrderedRecovery(ctx, record, place)
	obstacle, blocked := errors.AsType[obstacleError](err)
	found.obstacle = plan.Obstacle(obstacle)
	found.complete = err == nil || blocked
	if blocked && obstacle.Override != api.RemedyRestorePartly && c.PrimaryIsOff(record) {
		if hosts, err := c.survey(ctx, record, steps.Args{}); err == nil {
			found.obstacle.Elsewhere = record.ChooseEquippedHost(hosts).Host
		}
	}
	if err != nil {
		return found
	}
	// The command would move the data to such a Node, and the pods would wait.
	if host, err := c.schedulerView(ctx, record, place); err == nil && host.Unavailable != "" {
		found.obstacle.Why = cannotStart(place, host.Unavailable)
	}
	return found
}
