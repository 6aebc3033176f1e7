package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/durable"
)

// Voters remember what the others have promised. A voter whose card was replaced by an older copy has
// forgotten a part of it, and learns that from the others: after each start before it votes, and again
// with each new promise. Then its vote is suspended (see quorum.Suspend).
//
// The others' memory is a file of its own, so that it outlives a power cut of all hosts.

// PathWatermark is the route by which a voter tells another one what it has promised.
const PathWatermark = "/v1/raft/promise"

type (
	// WatermarkRequest says what the caller has promised, and how far its store reaches.
	WatermarkRequest struct {
		quorum.Watermark
		Last uint64 `json:"last"` // the last entry in its store, agreed on or not
	}
	// WatermarkReply says what the caller had promised before, as far as the answering host knows.
	WatermarkReply struct {
		Known quorum.Watermark `json:"known"`
		Voter bool             `json:"voter"` // the caller has a vote, as far as the answering host knows
		Own   quorum.Watermark `json:"own"`   // of the answering host
	}
)

const (
	watermarksFile = "promises.json"
	maxWatermarks  = 64       // members whose watermarks are remembered
	maxFileBytes   = 16 << 10 // of the file
	// watermarksPause is the time between two writes of the file. A change of the arbiter brings several
	// watermarks, and the file may be a little older than they are.
	watermarksPause = time.Minute
	// watermarksRound is the time between two looks for watermarks to tell, if nothing wakes the loop.
	watermarksRound = 5 * time.Second
	// proofRound is the same while this host waits for the proof of its own vote.
	proofRound = 250 * time.Millisecond
	// restAnswers is how long to wait for the other answers after the first one.
	restAnswers = 250 * time.Millisecond
)

// storedWatermarks is the content of the file. What was promised in another cluster does not count.
type storedWatermarks struct {
	Cluster string `json:"cluster"` // ID
	// By has an entry for this host itself from the discovery that its store is too old, until the next start.
	By map[string]quorum.Watermark `json:"by"`
}

// watermarks remembers what other voters have promised.
type watermarks struct {
	mu      sync.Mutex
	by      map[string]quorum.Watermark
	changed bool      // since the file was written
	written time.Time // when the file was written
	told    map[string]quorum.Watermark
}

// heard reports whether node was told the newest promise of this host.
func (p *watermarks) heard(node string, own quorum.Watermark) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.told[node] == own
}

// tell notes that node was told a promise of this host.
func (p *watermarks) tell(node string, own quorum.Watermark) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.told) >= maxWatermarks {
		clear(p.told) // members that are gone
	}
	p.told[node] = own
}

// set notes what node has promised; zero = nothing is known.
func (p *watermarks) set(node string, known quorum.Watermark) (was quorum.Watermark) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was = p.by[node]
	p.by[node], p.changed = known, p.changed || was != known
	if known == (quorum.Watermark{}) {
		delete(p.by, node)
	}
	return was
}

// tooOld begins what people are told about a vote that is older than its promises.
const tooOld = "the vote on this host's disk is older than what this host has promised with it: was an older copy of the disk put back?"

// superseded takes its place for the only voter of a cluster that has gone on without it.
const superseded = "another host has become the only voter while this one was away."

// errForgot ends the agent of a host with either vote. It starts again, and suspends the vote before raft uses
// it.
var errForgot = errors.New("the other members know more than this host's vote does. The agent starts again, and lets the others renew the vote")

func (m *Manager) handleWatermark(_ context.Context, from string, in WatermarkRequest) (WatermarkReply, error) {
	out := WatermarkReply{Voter: m.cluster.IsVoter(from), Own: m.cluster.Quorum.Watermark()}
	m.watermarks.mu.Lock()
	defer m.watermarks.mu.Unlock()
	known, ok := m.watermarks.by[from]
	out.Known = known
	reach := quorum.Watermark{Term: in.Term, Index: in.Last}
	if next := known.Max(in.Watermark); next != known && reach.Covers(known) && (ok || len(m.watermarks.by) < maxWatermarks) {
		m.watermarks.by[from], m.watermarks.changed = next, true
	}
	return out, nil
}

// ReadWatermarks reads what the other voters had promised when this host was last up.
func (m *Manager) ReadWatermarks() {
	m.watermarks.by, m.watermarks.told = map[string]quorum.Watermark{}, map[string]quorum.Watermark{}
	raw, err := durable.ReadBounded(m.watermarksPath(), maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var n storedWatermarks
	if err == nil {
		err = json.Unmarshal(raw, &n)
	}
	if err != nil {
		// The other voters have files of their own, so this one is no reason to stay out.
		m.log.Warn("what the other voters have promised is forgotten: its file cannot be read", "file", m.watermarksPath(), "err", err)
		return
	}
	if n.Cluster == m.cluster.Identity.ClusterID() && n.By != nil {
		m.watermarks.by = n.By
	}
}

func (m *Manager) watermarksPath() string {
	return filepath.Join(m.cluster.Config.DataDir, watermarksFile)
}

// writeWatermarks writes the file if anything has changed, at most once a minute unless now is set.
func (m *Manager) writeWatermarks(now bool) {
	m.watermarks.mu.Lock()
	due := m.watermarks.changed && (now || time.Since(m.watermarks.written) >= watermarksPause)
	var raw []byte
	if due {
		raw, _ = json.Marshal(storedWatermarks{m.cluster.Identity.ClusterID(), m.watermarks.by}) // it has numbers and names
		m.watermarks.changed, m.watermarks.written = false, time.Now()
	}
	m.watermarks.mu.Unlock()
	if !due {
		return
	}
	if err := durable.Replace(m.watermarksPath(), raw, 0o600); err != nil {
		m.cluster.WarnOnce("what the other voters have promised could not be stored", err)
		m.watermarks.mu.Lock()
		m.watermarks.changed = true // try again in the next round after the pause
		m.watermarks.mu.Unlock()
	}
}

// OpenVote opens raft, and lets it begin if another voter confirms that the vote on this host's disk is not
// older than its promises. If nobody answers, exchangeWatermarks goes on asking.
func (m *Manager) OpenVote(ctx context.Context) error {
	if m.cluster.VolatileState {
		return m.cluster.OpenQuorum() // it takes no part in raft
	}
	stored, suspended, err := quorum.Stored(m.cluster.QuorumConfig())
	damaged := errors.Is(err, quorum.ErrDamaged)
	if err != nil && !damaged {
		return err
	}
	answered := false
	noted := m.watermarks.set(m.node, quorum.Watermark{})
	if !suspended && !offPromises {
		answers := m.queryWatermarks(ctx)
		answered = len(answers) > 0
		forgot, known := forgotten(stored, false, append(answers, WatermarkReply{Known: noted, Voter: true}))
		// A host with a vote has received entries before it was restarted.
		forgot = forgot || stored.Index == 0 && slices.ContainsFunc(answers, func(a WatermarkReply) bool { return a.Voter })
		switch {
		case damaged && !answered:
			return fmt.Errorf("%w. No other voter answers now. As soon as one does, the others renew this vote by themselves", err)
		case damaged:
			m.log.Error("the vote on this host's disk is damaged. This host does not vote until the others have renewed its vote, which they do by themselves", "err", err)
		case forgot && known.RecoveredSince(stored):
			m.log.Warn(superseded + " This host gives up its vote, and follows")
		case forgot:
			m.log.Error(tooOld+" This host does not vote until the others have renewed its vote, which they do by themselves",
				"stored", stored, "promised", known)
		}
		if damaged || forgot {
			suspended = true
			if err := quorum.Suspend(m.cluster.QuorumConfig(), known); err != nil {
				return err
			}
		}
	}
	if err := m.cluster.OpenQuorum(); err != nil {
		return err
	}
	if answered || suspended || offPromises || m.isAlone() {
		m.cluster.Quorum.Prove()
	}
	return nil
}

// forgotten reports whether a store is older than what the others know, and what the next one has to reach
// before this host may vote again. alone tells that by this store it is the only voter. Then nothing can have been
// agreed on that it lacks, and it does harm even if the others have taken its vote.
func forgotten(stored quorum.Watermark, alone bool, answers []WatermarkReply) (forgot bool, known quorum.Watermark) {
	for _, a := range answers {
		forgot = forgot || (a.Voter || alone) && !stored.Covers(a.Known) || alone && a.Own.Index > stored.Index
		// The host that answers may have missed the newest promise, but has not missed what was agreed on.
		known = known.Max(a.Known).Max(a.Own)
	}
	return forgot, known
}

// isAlone reports whether no other host has a vote, as far as this one knows.
func (m *Manager) isAlone() bool {
	servers, err := m.cluster.Quorum.Servers()
	return err == nil && !slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.Voter && s.Node != m.node })
}

// votesAlone reports whether this host is the only voter, as far as it knows.
func (m *Manager) votesAlone() bool { return m.cluster.IsVoter(m.node) && m.isAlone() }

// queryWatermarks asks the members that this host knew when it was last up what it has promised.
func (m *Manager) queryWatermarks(ctx context.Context) (out []WatermarkReply) {
	var nodes []string
	for _, node := range m.cluster.Pool.Known() {
		if node != m.node && len(nodes) < maxWatermarks {
			nodes = append(nodes, node)
		}
	}
	for _, e := range m.cluster.Roster().Members {
		if e.Node != m.node && !slices.Contains(nodes, e.Node) && len(nodes) < maxWatermarks {
			nodes = append(nodes, e.Node)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	answers := make(chan *WatermarkReply, len(nodes)) // room for all: the loop below may end early
	for _, node := range nodes {
		go func() {
			r, err := m.queryWatermark(ctx, node, WatermarkRequest{})
			if err != nil {
				answers <- nil
				return
			}
			answers <- &r
		}()
	}
	var rest <-chan time.Time
	for range nodes {
		select {
		case a := <-answers:
			if a == nil {
				continue
			}
			out = append(out, *a)
			if rest == nil {
				rest = time.After(restAnswers)
			}
		case <-rest:
			return out
		}
	}
	return out
}

// queryWatermark tells a member what this host has promised, and returns what it had heard before.
func (m *Manager) queryWatermark(ctx context.Context, node string, in WatermarkRequest) (r WatermarkReply, err error) {
	err = m.cluster.Port.PostJSON(ctx, node, PathWatermark, in, &r)
	if err == nil && m.cluster.Port.Guest(node) {
		err = fmt.Errorf("%s is a guest, and has no vote", node)
	}
	return r, err
}

// exchangeWatermarks tells the other voters, until ctx ends, what this host has promised, and writes down what they
// have. It returns errForgot if one of them knows a newer promise of this host.
func (m *Manager) exchangeWatermarks(ctx context.Context) error {
	defer m.writeWatermarks(true)
	// A store from the days when this host voted alone knows no other voter, and would give it the next term.
	// So a voter that gossip finds is asked at once.
	members := m.cluster.Pool.Watch()
	defer m.cluster.Pool.Unwatch(members)
	for {
		changed := m.cluster.Changed()
		m.forgetRemoved()
		if err := m.sendWatermark(ctx, m.cluster.Quorum.Unproven()); err != nil {
			return err
		}
		m.writeWatermarks(false)
		pause := watermarksRound
		if m.cluster.Quorum.Unproven() {
			pause = proofRound
		}
		t := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			t.Stop()
			return nil
		case <-changed:
			t.Stop()
		case <-members:
			t.Stop()
		case member := <-m.cluster.VoteDoubted:
			t.Stop()
			if errors.Is(m.confirmWithin(ctx, member), errForgot) {
				return errForgot
			}
		case <-t.C:
		}
	}
}

// forgetRemoved drops the promises of removed members. One that joins again begins with an empty store, and may
// get its new vote before it has the log.
func (m *Manager) forgetRemoved() {
	roster := m.cluster.Roster()
	m.watermarks.mu.Lock()
	defer m.watermarks.mu.Unlock()
	for node := range m.watermarks.by {
		if roster.WasRemoved(node) && !m.cluster.IsVoter(node) {
			delete(m.watermarks.by, node)
			m.watermarks.changed = true
		}
	}
}

// sendWatermark tells the voters that have not heard it what this host has promised. The first that confirms it
// proves the vote, if nobody did at the start. toAll includes the members that gossip does not hear.
func (m *Manager) sendWatermark(ctx context.Context, toAll bool) error {
	q := m.cluster.Quorum
	if q.Suspended() {
		return nil // it promises nothing
	}
	unproven := q.Unproven()
	own := q.Watermark()
	var forgot, confirmed atomic.Bool
	var wg sync.WaitGroup
	for _, node := range m.cluster.Voters(toAll) {
		member, _ := m.cluster.Member(node)
		mayHaveTakenOver := cluster.TagNumber(member.Tags[cluster.TagTerm]) > m.cluster.Term.Load() && m.votesAlone()
		if !unproven && m.watermarks.heard(node, own) && !mayHaveTakenOver {
			continue
		}
		wg.Go(func() {
			switch err := m.confirmWithin(ctx, node); {
			case err == nil:
				confirmed.Store(true)
			case errors.Is(err, errForgot):
				forgot.Store(true)
			}
		})
	}
	wg.Wait()
	switch {
	case forgot.Load():
		return errForgot
	case confirmed.Load() || unproven && m.isAlone():
		q.Prove()
	}
	return nil
}

// confirmWithin is [Manager.confirmWatermark] with the usual limit.
func (m *Manager) confirmWithin(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	return m.confirmWatermark(ctx, node)
}

// confirmWatermark tells a member what this host has promised. It returns errForgot if that one knows more.
func (m *Manager) confirmWatermark(ctx context.Context, node string) error {
	q := m.cluster.Quorum
	own := q.Watermark()
	r, err := m.queryWatermark(ctx, node, WatermarkRequest{own, q.Stored().Index})
	if err != nil {
		return err
	}
	alone := m.votesAlone() // first: the store may grow meanwhile
	if old, known := forgotten(q.Stored(), alone, []WatermarkReply{r}); old && !offPromises {
		m.watermarks.set(m.node, known) // the next start may find nobody to ask
		m.writeWatermarks(true)
		return errForgot
	}
	m.watermarks.tell(node, own)
	return nil
}
