package plan

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The steps of an automatic failover.
const (
	Revoke = "revoke" // returns when the lease of On has ended for good
	Settle = "settle" // returns when On runs no pod that Kubernetes has forgotten
)

// Auto has the settings of an automatic failover.
type Auto struct {
	Wait    time.Duration `json:"wait,omitempty"`   // the least silence of the host; the lease sets another minimum
	MaxLoss time.Duration `json:"max_loss"`         // a copy that lacks more waits for the owner
	Pulled  string        `json:"pulled,omitempty"` // the second host and the release whose images it has fetched
}

// Leased reports whether the host of the data has to hold a lease.
func (r *Record) Leased() bool { return r.Auto != nil && !r.Removed && !r.Vacant() }

// Automatic reports whether the work is a failover that nobody has ordered. Its former host may still run.
func (w *Work) Automatic() bool { return w != nil && !w.Heard.IsZero() }

// Revokes reports whether the host of the data is to lose it, and may get no lease.
func (r *Record) Revokes() bool { return r.Work.Automatic() && r.Work.switches() }

// Terms is the part of a record by which a voter grants a lease. That of a record which has ended is zero.
type Terms struct {
	Host    string `json:"host,omitempty"`
	Leased  bool   `json:"leased,omitempty"`
	Revoked bool   `json:"revoked,omitempty"`
}

// Terms returns those of the record.
func (r *Record) Terms() Terms { return Terms{r.On.Host, r.Leased(), r.Revokes()} }

// Allows reports whether a host may be heard.
func (t Terms) Allows(host string) bool { return t.Host == "" || t.Host == host && !t.Revoked }

// CanFailOver reports whether the record is in a state from which it may move by itself.
func (r *Record) CanFailOver() bool {
	w := r.Work
	return r.Leased() && r.Runs() && r.Release.Number > 0 && r.Half == nil && !r.Unsettled() && len(r.Gather) == 0 && r.Copy != nil &&
		(w == nil || w.Verb == api.VerbAppCopy || w.OnlyWaits())
}

// BeginFailover begins the move to the copy, for a record that [Record.CanFailOver]. The pods are deleted late, so that
// they can continue where they are if an earlier step fails. ticket is a fresh ID for the work.
func (r *Record) BeginFailover(lastHeard time.Time, ticket string) {
	r.setWork(&Work{Verb: api.VerbLost, Steps: []string{Revoke, Activate, Stop, Switch, Start, Await}, To: r.Copy.Place, Heard: lastHeard, Ticket: ticket})
}

// MarkImagesPulled notes that the copy target has the images of the current release, if a failover needs them.
func (r *Record) MarkImagesPulled() {
	if r.Auto != nil {
		r.Auto.Pulled = r.imagesOnSecond()
	}
}

func (r *Record) imagesOnSecond() string { return fmt.Sprint(r.Second.Host, " ", r.Release.Number) }

// BeginPrefetch has the second host fetch the images if it lacks them, and reports whether it does. ticket is new.
func (r *Record) BeginPrefetch(ticket string) bool {
	if !r.CanFailOver() || r.Work != nil || r.Copy.Place != r.Second || r.Auto.Pulled == r.imagesOnSecond() {
		return false
	}
	r.Work = &Work{Verb: api.VerbAppCopy, Steps: []string{Pull}, To: r.Second, Ticket: ticket}
	return true
}

// Prefetches reports whether the work is only that, so that any order may replace it.
func (w *Work) Prefetches() bool { return w != nil && slices.Equal(w.Steps, []string{Pull}) }

// Unaccepted returns the last automatic failover, for as long as the owner may want the writes that it lacks.
func (r *Record) Unaccepted() *api.AppReturn {
	back := r.CameBack
	if back == nil || back.Lost.IsZero() {
		return nil
	}
	away := slices.ContainsFunc(r.Stale, func(s Stale) bool { return s.Lost && s.Place.Host == back.From })
	if away || slices.ContainsFunc(r.Asides, func(a Aside) bool { return a.Host == back.From }) {
		return back
	}
	return nil
}
