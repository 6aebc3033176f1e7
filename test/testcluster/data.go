package testcluster

import "slices"

// DataState is a datastore: the revisions of its rows, and the term in which it was written.
type DataState struct {
	Rows []uint64 `json:"rows"`
	Term uint64   `json:"term"`
}

// Last returns the newest revision.
func (d DataState) Last() uint64 {
	if len(d.Rows) == 0 {
		return 0
	}
	return d.Rows[len(d.Rows)-1]
}

// Adopt has the host run a control plane already, as before relevo was installed.
func (h *Host) Adopt(revision uint64) {
	h.running, h.OwnData = true, DataState{Rows: []uint64{revision}}
	h.World.planeStarted(h)
}

// Write stores a row as a client does. It fails unless the control plane runs.
func (h *Host) Write() (uint64, error) { return h.write(true) }

func (h *Host) write(lasting bool) (uint64, error) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	if h.off || !h.running {
		return 0, ErrOff
	}
	rev := h.OwnData.Last() + 1
	h.OwnData.Rows = append(slices.Clip(h.OwnData.Rows), rev)
	if lasting {
		h.lasting = rev
	}
	return rev, nil
}

// Data returns the datastore of the host.
func (h *Host) Data() DataState {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.OwnData
}

// CopyRevision returns the newest revision in the copy of the master's datastore.
func (h *Host) CopyRevision() uint64 {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.CopyData.Last()
}

// HasRow reports whether a revision is in a datastore.
func HasRow(rows []uint64, rev uint64) bool {
	return slices.Contains(rows, rev)
}

// FreezeCopy stops the updates of the copy, and replaces its rows if some are given.
func (h *Host) FreezeCopy(rows ...uint64) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.Stale = true
	if rows != nil {
		h.CopyData.Rows = rows
	}
}
