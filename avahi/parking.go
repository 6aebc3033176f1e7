package avahi

import (
	"context"
	"time"
)

// A resolver makes avahi-daemon ask for three records after 1, 2, 4, … seconds, also when it has them. If every host
// watches every other, each hears a number of questions that grows with the square of the hosts. So among many
// services a new one is parked: its result is kept, and its resolver is freed. It stays parked as long as
// [Config.Tracked] holds for it, which the caller has until the next review to find out.
const (
	fewServices = 12
	reviewEvery = time.Minute
)

func (l *lookup) crowded() bool { return l.cfg.Tracked != nil && len(l.items) > fewServices }

func (l *lookup) park(ctx context.Context, it *item) error {
	it.parked = true
	return l.unresolve(ctx, it)
}

// reviewParked parks the services that the caller tracks, and watches the others again.
func (l *lookup) reviewParked(ctx context.Context, retry *time.Timer) error {
	l.review = nil
	if l.crowded() {
		l.review = time.After(reviewEvery)
	}
	for _, it := range l.items {
		var err error
		switch tracked := l.crowded() && l.cfg.Tracked(it.entry); {
		case tracked && it.host != "":
			err = l.park(ctx, it)
		case !tracked && it.parked:
			it.parked = false
			err = l.resolve(ctx, it, retry)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
