package testcluster

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// Image copies the card of a host, and returns what writes it back while the host is off.
func (h *Host) Image() (putBack func()) {
	var own, replica DataState
	var installed uint64
	time.Sleep(time.Microsecond) // fake time moves only when no agent is in the middle of a write
	h.Set(func() { own, replica, installed = h.OwnData, h.CopyData, h.installed })
	h.World.CopyDisk(h.Dir, h.Dir+"-card")
	return func() {
		h.World.Tell("%s gets an old image of its card", h.Name)
		h.Wipe()
		h.OldCard = true
		h.World.CopyDisk(h.Dir+"-card", h.Dir)
		h.Set(func() { h.OwnData, h.CopyData, h.installed, h.aside = own, replica, installed, nil })
	}
}

// WriteReplicated writes 300 rows, waits until the running standbys have them, and returns the last.
func (w *World) WriteReplicated() (last uint64) {
	master := w.Host(w.Master())
	for range 300 {
		last = master.MustWrite()
	}
	w.Until(time.Minute, "the standbys have the rows", func() bool {
		return !slices.ContainsFunc(w.Hosts, func(h *Host) bool {
			return h != master && h.Agent != nil && h.Config.Candidate != nil && h.CopyRevision() < last
		})
	})
	return last
}

// StartReplicating starts a cluster of any size, and waits until all candidates are in sync.
func (w *World) StartReplicating() {
	w.Hosts[0].Adopt(100)
	w.Start()
	w.InSync("n1")
}

func (w *World) InSync(master string) {
	m := w.Host(master)
	w.Until(2*time.Minute, "all candidates are in sync with "+master, func() bool {
		s := m.State()
		return m.Phase() == lease.Master && s.Served == s.Term && (len(w.Hosts) < 3 || len(m.Voters()) == 3) &&
			!slices.ContainsFunc(w.Hosts, func(h *Host) bool { return h.Config.Candidate != nil && !slices.Contains(s.InSync, h.Name) })
	})
	w.Enrolled(len(w.Hosts))
}

// NextServes reports whether the next control plane that runs has a row.
func (w *World) NextServes(row uint64) bool {
	w.T.Helper()
	w.Until(3*time.Minute, "a control plane runs", func() bool { return w.Master() != "" })
	return HasRow(w.Host(w.Master()).Data().Rows, row)
}

// RecoversRow fails the test unless the next master has that row, and no loss is reported.
func (w *World) RecoversRow(last uint64) {
	w.T.Helper()
	if !w.NextServes(last) {
		w.T.Fatalf("%s serves without revision %d", w.Master(), last)
	}
	if w.Host("n1").Agent != nil {
		w.InSync(w.Master())
	}
	if p, found := w.Host("n2").ProblemWith(api.CodeWritesLost); found {
		w.T.Errorf("false alarm: %+v", p)
	}
}
