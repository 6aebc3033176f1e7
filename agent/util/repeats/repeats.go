// Package repeats keeps a recurring message from flooding the log.
package repeats

import (
	"sync"
	"time"
)

// maxKeys limits the memory of a filter.
const maxKeys = 64

// Filter remembers when messages were last logged. The zero value is ready, and safe for concurrent use.
type Filter struct {
	mu     sync.Mutex
	logged map[string]time.Time
}

// Allow reports whether the message with this key should be logged, which it should once per interval.
func (f *Filter) Allow(key string, interval time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last, ok := f.logged[key]; ok && time.Since(last) < interval {
		return false
	}
	if f.logged == nil || len(f.logged) >= maxKeys {
		f.logged = map[string]time.Time{} // better to log a message twice than to grow
	}
	f.logged[key] = time.Now()
	return true
}
