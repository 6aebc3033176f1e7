package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
)

// This file has what a host that is about to stop asks of the master. The host repeats its request until nothing is
// pending, so a new master needs nothing from the last.

// The calls to the master.
const (
	PathShutdown   = "/v1/volumes/shutdown"
	PathDepartures = "/v1/volumes/departures"
)

const (
	// arrivalLimit is how long the pods of a workload that has moved hold up the maintenance of their former host.
	arrivalLimit = 90 * time.Second
	// forecastLimit leaves the plan of a reboot the time to arrive.
	forecastLimit = 10 * time.Second
	// forecastsAtOnce limits the root steps that a forecast runs on a host.
	forecastsAtOnce = 4
)

// records returns the records of all kinds, as Kubernetes has them.
func (c *Controller) records(ctx context.Context) (all []*plan.Record, err error) {
	for _, workload := range c.workloads {
		found, err := c.List(ctx, workload.RecordQuery())
		if err != nil {
			return nil, err
		}
		for _, stored := range found {
			all = append(all, &stored.Record)
		}
	}
	return all, nil
}

// Evacuate has the workloads of a host leave it as far as they can, and tells how far they are. id stays the same for
// one stop. With [plan.ForShutdown] only those for which a host stands by leave, and only their last copies are awaited.
func (c *Controller) Evacuate(ctx context.Context, host string, cause plan.Cause, id string) (out api.Evacuation, err error) {
	records, err := c.records(ctx)
	maintenance := cause == plan.ForMaintenance
	for _, record := range records {
		work := record.Work
		pending := false
		switch {
		case record.Primary.Host != host && maintenance:
			away := record.Home.Host == host
			if away {
				out.Moved = append(out.Moved, record.Name)
			}
			arriving := away && work.IsDeparture() && len(record.Moves) > 0 && c.Hosts.Now().Sub(record.Moves[0].At).Abs() < arrivalLimit
			pending = arriving || (work.Leaves() && work.Target.Host == host)
		case record.Primary.Host != host:
		case work.Leaves():
			pending = maintenance || work.NeedsPrimary()
		case record.ShouldRun() && (maintenance || record.StandsBy()):
			request := c.requestDeparture(record.Name, departure{host: host, cause: cause, id: id})
			pending = request.isOpen()
			if request.failed {
				out.Failed = append(out.Failed, api.AppSubject(record.Name)+" has not moved: "+request.refusal)
			}
		}
		if pending {
			out.Pending = append(out.Pending, record.Name)
		}
	}
	return out, err
}

// NeedsLastCopies reports whether this host is the primary of a workload for which another stands by, by its own disk.
func (s *Service) NeedsLastCopies() bool {
	return !s.cluster.Simulated && slices.ContainsFunc(steps.Kept(steps.Root), func(name string) bool {
		record, _ := ReadRecord(steps.Root, name)
		return record != nil && record.StandsBy() && record.Primary.Host == s.cluster.Config.Node
	})
}

// AnnounceShutdown tells the master that this host shuts down, and returns the workloads whose last copy is not made yet.
func (s *Service) AnnounceShutdown(ctx context.Context) (pending []string, err error) {
	evacuation, err := AskMaster(ctx, s.cluster, PathShutdown, cluster.Empty{}, s.handleShutdown)
	return evacuation.Pending, err
}

func (s *Service) handleShutdown(ctx context.Context, from string, _ cluster.Empty) (api.Evacuation, error) {
	controller := s.controller.Load()
	if controller == nil {
		return api.Evacuation{}, ErrNotServing
	}
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return api.Evacuation{}, err
	}
	return controller.Evacuate(ctx, from, plan.ForShutdown, processOf(s.Hosts, from))
}

// Departures asks the master what would become of the workloads of a host before its maintenance; with "", of all hosts.
func (s *Service) Departures(ctx context.Context, host string) ([]api.Departure, error) {
	if s.cluster.Simulated { // There is no Kubernetes.
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, forecastLimit+api.AskTimeout)
	defer cancel()
	return AskMaster(ctx, s.cluster, PathDepartures, host, s.handleDepartures)
}

func (s *Service) handleDepartures(ctx context.Context, from string, host string) ([]api.Departure, error) {
	controller := s.controller.Load()
	if controller == nil {
		return nil, ErrNotServing
	}
	if from != s.cluster.Config.Node {
		if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
			return nil, err
		}
	}
	return controller.Departures(ctx, host)
}

// Departures is [Service.Departures] on the master. It changes nothing.
func (c *Controller) Departures(ctx context.Context, host string) ([]api.Departure, error) {
	ctx, cancel := context.WithTimeout(ctx, forecastLimit)
	defer cancel()
	records, err := c.records(ctx)
	all := make([]api.Departure, 0, len(records)) // The checks point into it, so it must not grow.
	var checks errgroup.Group
	checks.SetLimit(forecastsAtOnce)
	for _, record := range records {
		if !record.ShouldRun() || (host != "" && record.Primary.Host != host) {
			continue
		}
		all = append(all, api.Departure{Name: record.Name, From: record.Primary.Host})
		forecast := &all[len(all)-1]
		checks.Go(func() error {
			record.Work = nil // The maintenance waits for it.
			err := c.checkDeparture(ctx, record, record.CopyTarget, plan.ForMaintenance)
			if obstacle, blocked := errors.AsType[obstacleError](err); blocked && ctx.Err() == nil {
				forecast.Why = obstacle.Why
			} else if err == nil {
				forecast.To = record.CopyTarget.Host
			}
			return nil
		})
	}
	return all, errors.Join(err, checks.Wait())
}
