// Package absence announces that this agent stops on purpose: to all members by gossip, and to the candidates by a call,
// since gossip may be too slow for them. Others read it as a [cluster.Absence].
package absence

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/membership/rolling"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Path is the call with which an agent says that it ends.
const Path = "/v1/absence"

const (
	restartLimit = time.Minute
	stopLimit    = 10 * time.Minute // a reboot may check the card
	callLimit    = time.Second
)

// notice is the request at Path.
type notice struct {
	Process string                `json:"process"`
	Reason  cluster.AbsenceReason `json:"reason,omitempty"`
	Left    time.Duration         `json:"left_ns,omitempty"` // until the deadline
}

// Announcer is this host's part.
type Announcer struct {
	cluster *cluster.Directory
	rolling *rolling.Queue
	process string
}

// New makes an Announcer.
func New(c *cluster.Directory, q *rolling.Queue) *Announcer {
	a := &Announcer{cluster: c, rolling: q, process: rand.Text()[:6]}
	c.SetTag(cluster.TagProcess, a.process)
	return a
}

// Register mounts the call.
func (a *Announcer) Register(mux *rpc.Mux) {
	rpc.Handle(mux, Path, rpc.Members, a.handle)
}

func (a *Announcer) handle(_ context.Context, from string, in notice) (cluster.Empty, error) {
	a.cluster.RecordAbsence(from, sanitize.Line(in.Process, 32), cluster.AbsenceReason(sanitize.Line(string(in.Reason), 8)), min(in.Left, stopLimit))
	return cluster.Empty{}, nil
}

// Begin gossips that this agent stops or restarts.
func (a *Announcer) Begin(ctx context.Context) {
	if a.rolling.Restarting(ctx) {
		a.cluster.BeginAbsence(cluster.AgentRestarts, restartLimit)
	} else {
		a.cluster.BeginAbsence(cluster.AgentStops, stopLimit)
	}
}

// TellCandidates calls each, since any may be the master soon. A restart cannot spare the time, and nobody acts on it.
func (a *Announcer) TellCandidates(ctx context.Context) {
	own := a.cluster.OwnAbsence()
	if !own.OutlastsRestart() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	n := notice{a.process, own.Reason, own.Until.Sub(a.cluster.Now())}
	var wg sync.WaitGroup
	for _, m := range a.cluster.KnownMembers() {
		if m.Node != a.cluster.Config.Node && m.Status == gossip.Alive && m.Tags[cluster.TagCandidate] != "" {
			wg.Go(func() { a.tell(ctx, m.Node, n) })
		}
	}
	wg.Wait()
}

func (a *Announcer) tell(ctx context.Context, node string, n notice) {
	if err := a.cluster.Port.PostJSON(ctx, node, Path, n, nil); err != nil {
		a.cluster.Log.Debug("cannot tell a candidate that this agent stops", "node", node, "err", err)
	}
}
