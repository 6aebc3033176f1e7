package storage

import "runtime/debug"

// manyRecords make the master's heap so large that Go's usual room for garbage takes several megabytes.
const manyRecords = 32

// tightGCPercent trades some processor time for two thirds of that room.
const tightGCPercent = 33

// tightHeap makes the process collect its garbage sooner. The zero value does not.
type tightHeap struct{ restore func() }

func (h *tightHeap) set(tight bool) {
	if tight && h.restore == nil {
		usual := debug.SetGCPercent(tightGCPercent)
		h.restore = func() { debug.SetGCPercent(usual) }
	}
	if !tight && h.restore != nil {
		h.restore()
		h.restore = nil
	}
}
