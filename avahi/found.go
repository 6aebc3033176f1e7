package avahi

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// maxEntries limits how many services are remembered, so a flood of announcements costs no more
// memory than this.
const maxEntries = 1000

// settleTime limits how long the results of an earlier backend or daemon stay valid after
// another one has begun to look. All hosts can answer in that time.
const settleTime = 10 * time.Second

// foundServices holds the services that were found. One finder at a time, a [lookup] or [rounds], writes into it.
type foundServices struct {
	mu         sync.Mutex
	entries    map[string]Entry // by an ID that the finder chooses
	stale      map[string]Entry // the results of the previous finder
	staleUntil time.Time        // when stale becomes invalid
	changes    chan struct{}    // buffered by one
}

func newFoundServices() *foundServices {
	return &foundServices{entries: map[string]Entry{}, changes: make(chan struct{}, 1)}
}

// all returns all services, sorted. One that was found on two interfaces appears once.
func (f *foundServices) all() []Entry {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := make([]Entry, 0, len(f.entries))
	fresh := make(map[instanceKey]bool, len(f.entries))
	for _, id := range slices.Sorted(maps.Keys(f.entries)) {
		entry := f.entries[id]
		list = append(list, entry)
		fresh[instanceKey{entry.Type, entry.Name}] = true
	}
	if time.Now().Before(f.staleUntil) {
		for _, id := range slices.Sorted(maps.Keys(f.stale)) {
			if entry := f.stale[id]; !fresh[instanceKey{entry.Type, entry.Name}] {
				list = append(list, entry)
			}
		}
	}
	slices.SortStableFunc(list, compareEntries)
	return slices.CompactFunc(list, func(a, b Entry) bool { return compareEntries(a, b) == 0 })
}

// add stores a service under id, or removes id if the service is invalid. It returns false if there is no room.
func (f *foundServices) add(id string, entry Entry) bool {
	entry, ok := entry.sanitize()
	if !ok {
		f.remove(id)
		return true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	previous, exists := f.entries[id]
	if !exists && len(f.entries) >= maxEntries {
		return false
	}
	f.entries[id] = entry
	if !exists || !previous.equal(entry) {
		signal(f.changes)
	}
	return true
}

func (f *foundServices) remove(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, exists := f.entries[id]; exists {
		delete(f.entries, id)
		signal(f.changes)
	}
}

// keepTypes removes services of types that are not watched.
func (f *foundServices) keepTypes(watched func(typ string) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range []map[string]Entry{f.entries, f.stale} {
		for id, entry := range m {
			if !watched(entry.Type) {
				delete(m, id)
				signal(f.changes)
			}
		}
	}
}

// idsOfType returns the IDs of the services of a type that the present finder has found.
func (f *foundServices) idsOfType(typ string) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var ids []string
	for id, entry := range f.entries {
		if entry.Type == typ {
			ids = append(ids, id)
		}
	}
	return ids
}

// beginFinder prepares for a new finder. The results of the previous one stay valid for settleTime.
func (f *foundServices) beginFinder() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.entries) > 0 {
		f.stale = f.entries
		f.entries = map[string]Entry{}
		f.staleUntil = time.Now().Add(settleTime)
	}
}

// dropExpired drops the results of the previous finder if they have expired.
func (f *foundServices) dropExpired() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.stale) > 0 && !time.Now().Before(f.staleUntil) {
		f.stale = nil
		signal(f.changes)
	}
}

// signal sends on ch without blocking. If a signal is already pending, the two count as one.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
