package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"reflect"
	"slices"
	"sync"
	"time"
)

// memoLife is how long an unused result is kept at least. It outlasts the pause between two routine checks.
const memoLife = 70 * time.Second

var memoSeed = maphash.MakeSeed()

// Memo remembers what the texts of objects decode to. The checks of each protected service read the objects of all its
// neighbours, which would take minutes on a Pi. The zero value is empty, and a nil Memo remembers nothing.
type Memo struct {
	mu             sync.Mutex
	recent, former map[memoKey]any // recent is nil while no timer runs
}

type memoKey struct {
	result reflect.Type
	sum    uint64
}

func (m *Memo) load(key memoKey) any {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if value := m.former[key]; value != nil {
		delete(m.former, key)
		m.recent[key] = value
	}
	return m.recent[key]
}

func (m *Memo) store(key memoKey, value any) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.recent == nil {
		m.recent = map[memoKey]any{}
		time.AfterFunc(memoLife, m.age)
	}
	m.recent[key] = value
}

// age forgets what was not used since its last call. It repeats until nothing is left.
func (m *Memo) age() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.former = m.recent
	m.recent = nil
	if len(m.former) > 0 {
		m.recent = map[memoKey]any{}
		time.AfterFunc(memoLife, m.age)
	}
}

// Getter reads from the API server, like [Client].
type Getter interface {
	Get(ctx context.Context, path string, into any) error
}

// List returns the items of a list, as decode makes them. Within one memo, a text must always give the same T. All that
// the results point to is shared, and must not be changed.
func List[T any](ctx context.Context, client Getter, memo *Memo, path string, decode func(json.RawMessage) (T, error)) ([]T, error) {
	var list RawList
	if err := client.Get(ctx, path, &list); err != nil {
		return nil, err
	}
	all := slices.Grow([]T(nil), len(list.Items))
	for _, text := range list.Items {
		key := memoKey{reflect.TypeFor[T](), maphash.Bytes(memoSeed, text)}
		value, known := memo.load(key).(*T)
		if !known {
			decoded, err := decode(text)
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", path, err)
			}
			value = &decoded
			memo.store(key, value)
		}
		all = append(all, *value)
	}
	return all, nil
}

// Unmarshal is the decoder of [List] for a type that needs no other.
func Unmarshal[T any](text json.RawMessage) (value T, err error) {
	err = json.Unmarshal(text, &value)
	return value, err
}
