package avahi

import (
	"context"
	"time"
)

// A resolver makes avahi-daemon ask for three records after 1, 2, 4, … seconds, also when it has them. If every host
// watches every other, each receives a number of queries that grows with the square of the hosts. So among many
// services a new one is parked: its result is kept, and its resolver is freed. It stays parked if, at each
// review, [Config.Tracked] says that the program learns of its changes by other means.
const (
	parkingThreshold = 12
	reviewInterval   = time.Minute
)

// isCrowded reports whether there are so many services that the tracked ones are parked.
func (l *lookup) isCrowded() bool { return l.cfg.Tracked != nil && len(l.services) > parkingThreshold }

// park frees the resolver of a service, and keeps the service in the results.
func (l *lookup) park(ctx context.Context, service *browsedService) error {
	service.parked = true
	return l.stopResolver(ctx, service)
}

// reviewParked frees the resolvers of the services whose changes the program learns by other means, and restarts those
// of the other parked services. While there are many services, it schedules the next review.
func (l *lookup) reviewParked(ctx context.Context) error {
	l.review = nil
	if l.isCrowded() {
		l.review = time.After(reviewInterval)
	}
	for _, service := range l.services {
		var err error
		shouldPark := l.isCrowded() && l.cfg.Tracked(service.entry)
		resolved := service.host != ""
		switch {
		case shouldPark && resolved:
			err = l.park(ctx, service)
		case !shouldPark && service.parked:
			service.parked = false
			err = l.startResolver(ctx, service)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
