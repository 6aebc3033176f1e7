package volumes

import (
	"encoding/json"
	"hash/maphash"
	"sync"
	"time"
)

// decodedLife is how long an unused result is kept at least. It outlasts the pause between two routine checks.
const decodedLife = 90 * time.Second

var decodedSeed = maphash.MakeSeed()

// decoded remembers what the texts of objects decode to. The checks of each record read the objects of all its
// neighbours, which would take minutes on a Pi. The results are shared, and must not be changed. The zero value is empty.
type decoded struct {
	mu             sync.Mutex
	recent, former map[decodedKey]any
	since          time.Time // when recent was empty
}

type decodedKey struct {
	kind string
	sum  uint64
}

func (d *decoded) get(kind string, text json.RawMessage, decode func(json.RawMessage) (any, error)) (value any, err error) {
	key := decodedKey{kind, maphash.Bytes(decodedSeed, text)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.recent == nil || time.Since(d.since) > decodedLife {
		d.former = d.recent
		d.recent = map[decodedKey]any{}
		d.since = time.Now()
	}
	if value = d.recent[key]; value != nil {
		return value, nil
	}
	if value = d.former[key]; value == nil {
		if value, err = decode(text); err != nil {
			return nil, err
		}
	}
	d.recent[key] = value
	return value, nil
}
