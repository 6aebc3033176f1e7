package cluster

import (
	"context"
	"net/http"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// View is what the voters agreed on, as a member's summary reports it. A host that neither votes nor is
// a candidate receives nothing from raft: it takes the view of those that do.
type View struct {
	Term     uint64       `json:"term"`
	Holder   string       `json:"holder"`
	Released bool         `json:"released,omitempty"`
	Since    time.Time    `json:"since,omitzero"`
	Pause    quorum.Pause `json:"pause,omitzero"`
	// Servers lists the hosts in raft's configuration, with a vote or without.
	Servers []quorum.Server `json:"servers"`
	Arbiter string          `json:"-"` // a field of its own in the summary
}

// Includes reports whether raft replicates the agreed state to node.
func (v View) Includes(node string) bool {
	return slices.ContainsFunc(v.Servers, func(s quorum.Server) bool { return s.Node == node })
}

// OwnView returns the agreed state as this host knows it. It fails where raft's configuration cannot
// be read.
func (d *Directory) OwnView() (View, error) {
	state := d.Quorum.State()
	view := View{
		Term:     state.Term,
		Holder:   state.Holder,
		Released: state.Released,
		Pause:    state.Pause,
		Arbiter:  d.Quorum.Leader(),
	}
	// Raft replays its log only with a quorum. Until then, the term that the previous agent saved may be newer.
	if saved := d.TermAtStart; saved.Term > view.Term && view.Arbiter == "" {
		view.Term = saved.Term
		view.Holder = saved.Holder
		view.Released = saved.Released
	}
	for _, change := range state.History {
		if change.Term == view.Term {
			view.Since = change.At.UTC()
		}
	}
	var err error
	view.Servers, err = d.Servers()
	return view, err
}

// Servers lists the hosts in raft's configuration. It is empty on a host that raft has dropped, whose
// own list is out of date.
func (d *Directory) Servers() ([]quorum.Server, error) {
	if d.DroppedByRaft.Load() && d.Quorum.Leader() == "" {
		return nil, nil
	}
	return d.Quorum.Servers()
}

// IsVoter reports whether node has a vote.
func (d *Directory) IsVoter(node string) bool {
	s, found := d.findServer(node)
	return found && s.Voter
}

// VoterNames lists the hosts that have a vote, sorted.
func (d *Directory) VoterNames() (names []string) {
	servers, _ := d.Servers() // after an error the list is empty
	for _, s := range servers {
		if s.Voter {
			names = append(names, s.Node)
		}
	}
	return names
}

// InRaft reports whether node is in raft's configuration: it votes, or is a candidate.
func (d *Directory) InRaft(node string) bool {
	_, found := d.findServer(node)
	return found
}

// findServer finds node in raft's configuration.
func (d *Directory) findServer(node string) (quorum.Server, bool) {
	servers, err := d.Servers()
	i := slices.IndexFunc(servers, func(s quorum.Server) bool { return s.Node == node })
	if err != nil || i < 0 {
		return quorum.Server{}, false
	}
	return servers[i], true
}

// ReceivesRaftLog reports whether raft replicates the agreed state to this host, as it does to voters and
// candidates. It also returns true if raft's configuration cannot be read.
func (d *Directory) ReceivesRaftLog() bool {
	servers, err := d.Servers()
	return err != nil || View{Servers: servers}.Includes(d.Config.Node)
}

// Changed returns a channel that is closed at the next change of the agreed state. Get it before
// reading the state, or a change in between is missed.
func (d *Directory) Changed() <-chan struct{} {
	d.changeMu.Lock()
	defer d.changeMu.Unlock()
	if d.change == nil {
		d.change = make(chan struct{})
	}
	return d.change
}

// NotifyChange wakes all that wait for Changed.
func (d *Directory) NotifyChange() {
	d.changeMu.Lock()
	defer d.changeMu.Unlock()
	if d.change != nil {
		close(d.change)
		d.change = nil
	}
}

// AwaitOtherMaster waits until another host is the master, and returns its name.
func (d *Directory) AwaitOtherMaster(ctx context.Context) (node string, err error) {
	for {
		changed := d.Changed()
		if s := d.Quorum.State(); s.Holder != "" && s.Holder != d.Config.Node && !s.Released {
			return s.Holder, nil
		}
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-changed:
		}
	}
}

// Follow sends the master a GET request for uri, by which a standby replicates the datastore. It waits while no other
// host is the master.
func (d *Directory) Follow(ctx context.Context, uri string) (*http.Response, error) {
	master, err := d.AwaitOtherMaster(ctx)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, uri, nil)
	if err != nil {
		return nil, err
	}
	return d.Port.Do(master, req) // It refuses a host that is no server, whomever the arbiter names.
}

// isMaster reports whether node holds the term and has not released it.
func (v View) isMaster(node string) bool { return node == v.Holder && !v.Released }
