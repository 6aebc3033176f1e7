package steps

import (
	"maps"
	"path/filepath"
	"time"
)

// offeredFor is how long a generation stays after a plan has listed it, so that the owner can choose it.
const offeredFor = 30 * time.Minute

// offersPath returns the file that tells when each generation was last listed. It lies in /run, since a list must work
// on a full disk. After a boot a generation may therefore go early, and its restore is refused.
func (t *task) offersPath() string { return filepath.Join(t.host.Run, "app-"+t.args.Name+".offered") }

// readOffers returns the offers that still hold, by generation.
func (t *task) readOffers() map[int]time.Time {
	offers := map[int]time.Time{}
	_ = readJSON(t.offersPath(), &offers) // There may be none.
	maps.DeleteFunc(offers, func(_ int, at time.Time) bool { return offOffers || time.Since(at).Abs() >= offeredFor })
	return offers
}

// offer notes that a plan lists some generations.
func (t *task) offer(copies map[int]Copy) {
	if len(copies) == 0 {
		return
	}
	offers := t.readOffers()
	for number := range copies {
		offers[number] = time.Now()
	}
	_ = writeJSON(t.offersPath(), offers) // The list is worth more than its notes.
}

// markOffered sets offered on the generations that the owner may be choosing from.
func (t *task) markOffered(copies *history) {
	offers := t.readOffers()
	for i := range copies.usable {
		_, copies.usable[i].offered = offers[copies.usable[i].number]
	}
}
