package storage

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// This file has what `relevo workloads` and `relevo history` need to know of the records.

// outlookLimit leaves a list the time to arrive if the arbiter or the API is slow.
const outlookLimit = 1500 * time.Millisecond

// WhyNoStandby asks the arbiter why no standby would take over from this master now. It returns "" if one would.
func (h clusterHosts) WhyNoStandby(ctx context.Context) string {
	forecast, err := h.mastership.ForecastNow(ctx)
	switch {
	case err != nil:
		return "it is not known whether a standby would take over"
	case !forecast.Possible:
		return "no standby would take over by itself"
	}
	return ""
}

// Outlook tells what the cluster could do after the loss of a host. Callers within two seconds share one result.
func (c *Controller) Outlook() pods.Outlook {
	return c.outlook.Get(c.ctx, 2*outlookLimit, func(ctx context.Context) pods.Outlook {
		ctx, cancel := context.WithTimeout(ctx, outlookLimit)
		defer cancel()
		ctx, _ = kube.WithLastView(ctx) // The list that shows it tells the age.
		voters := c.Hosts.VoterNames()
		outlook := pods.Outlook{
			At:         time.Now(),
			Master:     c.Hosts.Self(),
			Voters:     len(voters),
			Voting:     slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return !Usable(c.Hosts, name) }),
			Tiebreaker: len(voters) == 1 && c.Hosts.PairState().Enabled,
			Paused:     c.Hosts.Paused(),
			Disabled:   !c.Hosts.PodFailoverEnabled(),
		}
		var wg sync.WaitGroup
		wg.Go(func() { outlook.NoStandby = c.Hosts.WhyNoStandby(ctx) })
		outlook.Nodes, _ = c.Kube.NodeList(ctx) // An API that fails is a problem of its own.
		wg.Wait()
		return outlook
	})
}

// Overview is a record with what the controller makes of it.
type Overview struct {
	Record    *plan.Record
	Namespace string
	App       api.App // as [Controller.Describe] has it, except for the state of the pods
	Situation plan.Situation
	Examined  bool // Situation.Obstacle is known, since the host with the copy was asked
	Losses    []api.Loss
}

// Overviews describes all records. It reads them from Kubernetes, since a new master has not loaded them at first.
func (c *Controller) Overviews(ctx context.Context) (all []Overview, err error) {
	for _, workload := range c.workloads {
		records, err := c.List(ctx, workload.RecordQuery())
		if err != nil {
			return nil, err
		}
		for _, stored := range records {
			all = append(all, c.overviewOf(&stored.Record))
		}
	}
	return all, nil
}

func (c *Controller) overviewOf(record *plan.Record) Overview {
	state := c.stateOf(record.Name)
	situation := c.situationWithOutlook(record, state)
	return Overview{
		Record:    record,
		Namespace: c.namesOf(record.Name).Namespace,
		App:       c.Describe(record, nil),
		Situation: situation,
		Examined:  situation.Fault != plan.NoFault && state.examinationOf(record).complete,
		Losses:    c.describeLosses(record, state),
	}
}

// Moves returns the last moves of all records, newest first. Only the master knows them.
func (s *Service) Moves() (moves []api.Move) {
	_, states := s.workerStates()
	for _, state := range states {
		for _, move := range state.record.Moves {
			move.Name = state.record.Name
			moves = append(moves, move)
		}
	}
	slices.SortStableFunc(moves, func(a, b api.Move) int { return b.At.Compare(a.At) })
	return moves
}
