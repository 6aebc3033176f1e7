// Package tightheap makes the process collect its garbage sooner while one of its parts has a large heap. Go's usual
// room for garbage then takes several megabytes, and what outlives a peak stays scattered over all of it.
package tightheap

import (
	"os"
	"runtime/debug"
	"sync"
)

// gcPercent trades some processor time for two thirds of that room.
const gcPercent = 33

// The setting belongs to the whole process.
var (
	mu      sync.Mutex
	demands int // how many are on
	usual   int // the setting without any
)

// Demand is one part's wish for a tight heap. The zero value is off. Only one goroutine may use it.
type Demand struct{ on bool }

// Set turns the demand on or off. It has no effect if the owner has set GOGC.
func (d *Demand) Set(on bool) {
	if on == d.on || os.Getenv("GOGC") != "" {
		return
	}
	d.on = on
	mu.Lock()
	defer mu.Unlock()
	if on {
		demands++
		if demands == 1 {
			usual = debug.SetGCPercent(gcPercent)
		}
		return
	}
	demands--
	if demands == 0 {
		debug.SetGCPercent(usual)
	}
}
