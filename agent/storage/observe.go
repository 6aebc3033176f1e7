package storage

import (
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// observe returns the facts about a volume's copy that cost no request.
func (t *Term) observe(record *plan.Record, state memo) plan.Observation {
	seen := plan.Observation{Now: t.Hosts.Now()}
	if record.Copy != nil {
		seen.CopyHostAlive = t.Hosts.Alive(record.Copy.Place.Host)
		seen.CopyHostRemoved = t.Hosts.WasRemoved(record.Copy.Place.Host)
		seen.CopyCurrentAt = copied(record, state)
	}
	return seen
}

// forecastFailover reports whether a volume would move if its primary were lost now. It makes no request.
func (t *Term) forecastFailover(record *plan.Record, state memo) plan.Decision {
	seen := t.observe(record, state)
	seen.Forecast = &plan.Forecast{Paused: t.Hosts.Paused(), PodFailover: t.Hosts.WatchesPods()}
	if state.guarded.host == record.On.Host {
		seen.Forecast.Guard = &state.guarded.decision
	}
	return plan.DecideFailover(record, seen)
}

// decider is a pure decision about a volume whose primary is silent, such as [plan.DecideFailover].
type decider func(*plan.Record, plan.Observation) plan.Decision

// observeAndDecide calls decide, and runs each probe that it asks for, until the decision is final.
func (t *Term) observeAndDecide(ctx context.Context, state memo, decide decider) plan.Decision {
	record := &state.record
	seen := t.observe(record, state)
	seen.SinceAttempt = time.Since(state.attempted)
	seen.NotLost = t.Hosts.CheckLost(record.On.Host)
	for {
		// A host may have returned during the last probe.
		seen.Now = t.Hosts.Now()
		seen.LastReturn = t.Hosts.LastReturn()
		decision := decide(record, seen)
		switch decision.Needs {
		case plan.ProbeVotes:
			seen.Votes = t.askVoters(ctx, record)
		case plan.ProbePods:
			checksums, err := t.podChecksums(ctx, record)
			seen.Pods = &plan.Result[[]uint32]{Value: checksums, Err: err}
		case plan.ProbeKubeletHeard:
			nodeLease, err := t.Kube.NodeLease(ctx, record.On.Node)
			seen.KubeletHeard = &plan.Result[time.Time]{Value: nodeLease.Written, Err: err}
		case plan.ProbeCopyConfirmed:
			var facts steps.Facts
			args := steps.Args{Name: record.Name, Disk: record.Copy.Place.Disk, Revision: state.revision}
			err := t.Hosts.Ask(ctx, record.Copy.Place.Host, steps.Look, args, &facts)
			seen.CopyConfirmed = &plan.Result[time.Time]{Value: facts.Confirmed, Err: err}
		case plan.ProbeTarget:
			seen.Target = &plan.Result[struct{}]{Err: t.checkSecond(ctx, record, record.Copy.Place)}
		default:
			return decision
		}
	}
}

// askVoters asks all reachable voters, in parallel, when they last renewed the lease of a volume's primary.
func (t *Term) askVoters(ctx context.Context, record *plan.Record) *plan.Votes {
	votes := &plan.Votes{Voters: t.Hosts.VoterNames(), Witnesses: map[string]lease.VolumeWitness{}}
	question := LeaseQuestion{Name: record.Name, Host: record.On.Host}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, voter := range votes.Voters {
		if !t.Hosts.Alive(voter) {
			continue
		}
		wg.Go(func() {
			var answer lease.VolumeWitness
			if err := t.Hosts.Call(ctx, voter, PathLeaseWitness, question, &answer); err != nil {
				return // A missing answer counts against the move.
			}
			mu.Lock()
			defer mu.Unlock()
			votes.Witnesses[voter] = answer
		})
	}
	wg.Wait()
	votes.At = t.Hosts.Now()
	return votes
}

// podChecksums returns a checksum of each pod on the primary, for comparison with the pods that its lease names.
func (t *Term) podChecksums(ctx context.Context, record *plan.Record) ([]uint32, error) {
	pods, err := t.coveredPods(ctx, record)
	if err != nil {
		return nil, err
	}
	var checksums []uint32
	for _, pod := range pods {
		checksums = append(checksums, pod.sum())
	}
	return checksums, nil
}
