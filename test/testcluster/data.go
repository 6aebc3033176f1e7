package testcluster

import "slices"

// DataState is a datastore: the revisions of its rows, and the term in which it was written.
type DataState struct {
	Rows []uint64 `json:"rows"`
	Term uint64   `json:"term"`
	// Lasting is the last row that is no Lease; 0 = it is not known. Answered is set in a replica, see [revlog.Progress].
	Lasting  uint64 `json:"lasting"`
	Answered uint64 `json:"answered"`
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
	h.running, h.OwnData = true, DataState{Rows: []uint64{revision}, Lasting: revision}
	h.World.planeStarted(h)
}

// Write stores a row as a client does, who is answered at once. It fails unless the control plane runs.
func (h *Host) Write() (uint64, error) {
	revision, err := h.write(true)
	h.Set(func() { h.ungated = max(h.ungated, revision) })
	return revision, err
}

func (h *Host) write(lasting bool) (uint64, error) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	if h.off || !h.running {
		return 0, ErrOff
	}
	rev := h.OwnData.Last() + 1
	h.OwnData.Rows = append(slices.Clip(h.OwnData.Rows), rev)
	if lasting {
		h.OwnData.Lasting = rev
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
