package config

import (
	"os"
	"sync"
	"time"
)

// Checker remembers whether the configuration file has a mistake, until the file changes.
type Checker struct {
	Path string

	mu      sync.Mutex
	changed time.Time
	err     error
}

// Check returns what is wrong with the file as it is now. A mistake that nobody notices stops the next
// start of the agent.
func (f *Checker) Check() error {
	st, err := os.Stat(f.Path)
	if f.Path == "" || err != nil {
		return nil // no file, as in tests; or it is being replaced
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if at := st.ModTime(); !at.Equal(f.changed) {
		f.changed = at
		_, f.err = Load(f.Path)
	}
	return f.err
}
