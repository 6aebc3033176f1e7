package storage

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
)

// observe collects the input of a failover decision that is available without a network request: the state of the host
// with the copy, and when the copy last equalled the data.
func (c *Controller) observe(record *plan.Record, state workerState) plan.Observation {
	seen := plan.Observation{Now: c.Hosts.Now()}
	if record.Copy != nil {
		seen.CopyHostAlive = c.Hosts.Alive(record.Copy.Place.Host)
		seen.CopyDiskFailed = diskFailed(c.Hosts, record.Copy.Place.Host)
		seen.CopyHostRemoved = c.Hosts.WasRemoved(record.Copy.Place.Host)
		seen.CopyCurrentAt = copyCurrentAt(record, state)
	}
	return seen
}

// forecastFailover reports whether a volume would move if its primary were lost now. It makes no request.
func (c *Controller) forecastFailover(record *plan.Record, state workerState) plan.Decision {
	seen := c.observe(record, state)
	seen.Forecast = &plan.Forecast{Paused: c.Hosts.Paused(), PodFailover: c.Hosts.PodFailoverEnabled()}
	// Use the last result of runGuard only if it is about the present primary.
	if state.guard.host == record.Primary.Host {
		seen.Forecast.Guard = &state.guard.decision
	}
	return plan.DecideFailover(record, seen)
}

// decider is a pure decision about a volume whose primary is silent, such as [plan.DecideFailover].
type decider func(*plan.Record, plan.Observation) plan.Decision

// observeAndDecide gathers the facts for a failover decision, and returns that decision. decide does no I/O: if it
// lacks a fact that takes a network request (a probe), it names that fact in Needs. The loop adds the fact, or the
// error from fetching it, to seen, and calls decide again.
func (c *Controller) observeAndDecide(ctx context.Context, state workerState, decide decider) plan.Decision {
	record := &state.record
	seen := c.observe(record, state)
	seen.SinceAttempt = time.Since(state.failoverBeganAt)
	seen.Paused = c.Hosts.Paused()
	seen.PodFailover = c.Hosts.PodFailoverEnabled()
	seen.NotLost = c.Hosts.CheckLost(record.Primary.Host)
	for {
		// A host may have returned during the last probe.
		seen.Now = c.Hosts.Now()
		seen.LastReturn = c.Hosts.LastReturn()
		decision := decide(record, seen)
		switch decision.Needs {
		case plan.ProbeVotes:
			// A missing answer counts against the move.
			seen.Votes, _ = c.AskVoters(ctx, PathLeaseWitness, LeaseQuestion{Name: record.Name, Host: record.Primary.Host})
			if pair := c.Hosts.PairState(); pair.Partner.Node == record.Primary.Host {
				seen.Votes.Bond = pair.LastBond
			}
		case plan.ProbePods:
			pods, err := c.podsOnPrimary(ctx, record)
			seen.Pods = &plan.Result[[]plan.Pod]{Value: pods, Err: err}
		case plan.ProbeKubeletHeard:
			node, nodeErr := c.primaryNode(ctx, record)
			nodeLease, err := c.Kube.NodeLease(ctx, record.Primary.Node)
			seen.KubeletHeard = &plan.Result[time.Time]{Value: nodeLease.Written, Err: cmp.Or(nodeErr, err)}
			seen.NodeBoot = node.Boot
			seen.NodeUnheard = node.Unheard
			seen.NodeFenced = node.IsFenced()
		case plan.ProbeCopyConfirmed:
			at, err := c.askCopyConfirmed(ctx, record, state.revision)
			seen.CopyConfirmed = &plan.Result[time.Time]{Value: at, Err: err}
		case plan.ProbeTarget:
			seen.Target = &plan.Result[struct{}]{Err: c.checkFailoverTarget(ctx, record, record.Copy.Place)}
		default: // It needs no more facts.
			return decision
		}
	}
}

// askCopyConfirmed asks the host with the record's copy when that was last found equal to the data.
func (c *Controller) askCopyConfirmed(ctx context.Context, record *plan.Record, revision steps.Revision) (time.Time, error) {
	var facts steps.Facts
	args := steps.Args{Name: record.Name, Disk: record.Copy.Place.Disk, Revision: revision}
	release := c.takeStepTurn(ctx, record)
	defer release()
	err := c.Hosts.Ask(ctx, record.Copy.Place.Host, steps.Look, args, &facts)
	return facts.Confirmed, err
}

// AskVoters asks all reachable voters, in parallel, when they last renewed a lease. It also returns one of the failures.
func (c *Controller) AskVoters(ctx context.Context, path string, question any) (votes *plan.Votes, failure error) {
	votes = &plan.Votes{Voters: c.Hosts.VoterNames(), Witnesses: map[string]lease.VolumeWitness{}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, voter := range votes.Voters {
		if !Usable(c.Hosts, voter) {
			continue
		}
		wg.Go(func() {
			var answer lease.VolumeWitness
			err := c.Hosts.Call(ctx, voter, path, question, &answer)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failure = fmt.Errorf("the voter %s: %w", voter, err)
				return
			}
			votes.Witnesses[voter] = answer
		})
	}
	wg.Wait()
	votes.At = c.Hosts.Now()
	return votes, failure
}

// podsOnPrimary returns the pods on the primary, for comparison with those that its lease names.
func (c *Controller) podsOnPrimary(ctx context.Context, record *plan.Record) (all []plan.Pod, err error) {
	pods, err := c.podsToFence(ctx, record)
	for _, pod := range pods {
		all = append(all, plan.Pod{Checksum: pod.checksum(), Unreported: pod.unreported})
	}
	return all, err
}

// primaryNode returns the Node of the primary, or the zero Node if there is none.
func (c *Controller) primaryNode(ctx context.Context, record *plan.Record) (kube.Node, error) {
	nodes, err := c.Kube.NodeList(ctx)
	node, _ := NodeNamed(nodes, record.Primary.Node)
	return node, err
}
