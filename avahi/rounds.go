package avahi

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// The library asks only until the first answer, and does not report removals. So this file asks
// in rounds, each with a new query, and compares the answers. Short rounds notice changes
// quickly. While nothing changes the rounds grow longer, because all hosts answer each
// query.
const (
	shortRound = 3 * time.Second
	longRound  = 24 * time.Second
	// allTypesPause is the pause after a round for all types.
	allTypesPause = 7 * time.Second
	// maxMissedRounds is the number of rounds without an answer after which a service counts as
	// removed. One lost packet is not enough.
	maxMissedRounds = 3
)

// rounds finds services without avahi-daemon.
type rounds struct {
	announcements *Announcements
	mdns          mdns
	log           *slog.Logger
	interfaces    func() []net.Interface
	isLocalHost   func(host string) bool

	missed     map[string]map[string]int // the rounds in a row that a service did not answer, by type and id
	foundTypes []string                  // the types that the newest round for all types has found
}

// run queries for the browsed types in one round after another, until ctx ends.
func (r *rounds) run(ctx context.Context) {
	r.missed = map[string]map[string]int{}
	r.announcements.found.beginFinder()
	nextLength := shortRound
	for ctx.Err() == nil {
		types, all := r.selectTypes()
		length := nextLength
		if all {
			length = shortRound
		}
		ifaces := r.interfaces()
		if len(types) == 0 && !all {
			ifaces = nil // there is nothing to ask for
		}
		began := time.Now()
		completed, missing := r.runRound(ctx, types, all, ifaces, length)
		nextLength = shortRound
		if completed && !missing {
			nextLength = min(2*length, longRound)
		}
		r.announcements.found.dropExpired()
		// A round that could not ask anything ends at once, so the rest of its time is waited here.
		delay := max(0, length-time.Since(began))
		if all {
			delay = allTypesPause
		}
		if completed && !r.wait(ctx, delay) {
			nextLength = shortRound
		}
	}
}

// selectTypes returns the types for the next round, and whether every type is wanted. It forgets the services of
// other types.
func (r *rounds) selectTypes() (types []string, all bool) {
	types, all = r.announcements.browsedTypes()
	if all {
		types = sortedTypes(append(types, r.foundTypes...))
		types = types[:min(len(types), maxTypes)]
	} else {
		r.foundTypes = nil
	}
	isWanted := func(typ string) bool { return slices.Contains(types, typ) }
	r.announcements.found.keepTypes(isWanted)
	maps.DeleteFunc(r.missed, func(typ string, _ map[string]int) bool { return !isWanted(typ) })
	return types, all
}

// wait waits for d. It returns false at once if ctx ends or the browsed types change.
func (r *rounds) wait(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-r.announcements.typesChanged:
		return false
	case <-t.C:
		return true
	}
}

// runRound queries once for each type, and compares the answers with the known services. completed is false if ctx ended
// or the browsed types changed before its end. missing reports whether a known service did not answer.
func (r *rounds) runRound(
	ctx context.Context, types []string, all bool, ifs []net.Interface, length time.Duration,
) (completed, missing bool) {
	if len(ifs) == 0 {
		return r.wait(ctx, length), false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if all {
		types = slices.Concat([]string{AllTypes}, types)
	}
	done := make(chan *roundResult, 1)
	go func() { done <- r.queryTypes(ctx, types, ifs, length) }()
	var result *roundResult
	select {
	case result = <-done:
	case <-r.announcements.typesChanged:
		cancel()
		<-done
	}
	if ctx.Err() != nil {
		return false, false
	}
	if slices.Contains(result.queried, AllTypes) {
		r.foundTypes = sortedTypes(result.foundTypes)
	}
	for _, typ := range result.queried {
		if r.countMisses(typ, result.answered) {
			missing = true
		}
	}
	return true, missing
}

// roundResult collects the answers of one round.
type roundResult struct {
	mu         sync.Mutex
	queried    []string        // the types whose query did not fail
	answered   map[string]bool // the IDs of the services that answered
	foundTypes []string        // the answers to AllTypes
}

// queryTypes browses each type for length, several at a time, and stores the services that answer.
func (r *rounds) queryTypes(ctx context.Context, types []string, ifs []net.Interface, length time.Duration) *roundResult {
	result := &roundResult{answered: map[string]bool{}}
	var queries errgroup.Group
	queries.SetLimit(maxParallelQueries)
	for _, typ := range types {
		queries.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, length)
			defer cancel()
			err := r.mdns.browse(ctx, typ, ifs, func(entry Entry) { r.storeAnswer(result, typ, entry) })
			result.mu.Lock()
			defer result.mu.Unlock()
			if err != nil {
				r.log.Debug("looking for services failed", "type", typ, "err", err)
				return nil
			}
			result.queried = append(result.queried, typ)
			return nil
		})
	}
	queries.Wait()
	return result
}

// storeAnswer records an answer to the query for typ: a type for [AllTypes], and otherwise a service.
func (r *rounds) storeAnswer(result *roundResult, typ string, entry Entry) {
	if typ == AllTypes {
		result.mu.Lock()
		defer result.mu.Unlock()
		if len(result.foundTypes) < maxTypes {
			result.foundTypes = append(result.foundTypes, entry.Type)
		}
		return
	}
	id := entry.Type + "/" + entry.Name + "@" + entry.Addr.String()
	entry.Local = r.isLocalHost(entry.Host)
	r.announcements.found.add(id, entry)
	result.mu.Lock()
	defer result.mu.Unlock()
	if len(result.answered) < maxEntries {
		result.answered[id] = true
	}
}

// countMisses counts a miss for each known service of typ that is not in seen, and removes a service after maxMissedRounds
// misses in a row. It reports whether any service was missing.
func (r *rounds) countMisses(typ string, seen map[string]bool) (missing bool) {
	missed := map[string]int{}
	for _, id := range r.announcements.found.idsOfType(typ) {
		if seen[id] {
			continue
		}
		missing = true
		if n := r.missed[typ][id] + 1; n < maxMissedRounds {
			missed[id] = n
		} else {
			r.announcements.found.remove(id)
		}
	}
	r.missed[typ] = missed
	return missing
}
