package notify

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/cluster/peer"
)

type syncRequest struct {
	Book    book          `json:"book"`
	Version alert.Version `json:"version"`
	Sends   bool          `json:"sends,omitempty"`
}

type syncResponse struct {
	Book      book              `json:"book"`
	Version   alert.Version     `json:"version"`
	Ledger    *alert.Ledger     `json:"ledger,omitempty"` // only if it has news for the caller
	Sends     bool              `json:"sends,omitempty"`
	Connected bool              `json:"connected,omitempty"`
	Failures  map[string]string `json:"failures,omitempty"`
}

// requireSender returns an error unless both this host and the caller may have the targets.
func (m *Manager) requireSender(ctx context.Context, from string) error {
	if !m.mayHaveURLs(m.node) {
		return fmt.Errorf("%s neither votes nor is a server, and has no notification targets", m.node)
	}
	if m.cluster.Port.CallerRank(ctx) < peer.Server && !m.cluster.InRaft(from) {
		return fmt.Errorf("%s neither votes nor is a server, and gets no notification targets", from)
	}
	return m.cluster.RequireEnrolled(ctx, from)
}

// handleSync responds when the caller's records are on disk.
func (m *Manager) handleSync(ctx context.Context, from string, req syncRequest) (syncResponse, error) {
	if err := m.requireSender(ctx, from); err != nil {
		return syncResponse{}, err
	}
	var changed bool
	if m.cluster.Port.CallerRank(ctx) == peer.Server { // Only a server changes the targets.
		m.update(func(s *state) { changed = s.addRecords(req.Book) })
	}
	if changed {
		m.cluster.Log.Info("the notification targets have changed", "from", from)
		if err := m.saveBook(); err != nil {
			return syncResponse{}, err
		}
	}
	if s := m.snapshot(); req.Sends && !s.sends && !s.ledger.Version.Covers(req.Version) {
		_, _ = m.sync(ctx, from) // a ledger is too large for a request; fetchNews retries
	}
	s := m.snapshot()
	resp := syncResponse{Book: s.book, Version: s.ledger.Version, Sends: s.sends, Connected: s.connected, Failures: s.failures}
	if !req.Version.Covers(s.ledger.Version) {
		resp.Ledger = &s.ledger
	}
	return resp, nil
}

// sync exchanges books with a trusted member, and fetches its ledger.
func (m *Manager) sync(ctx context.Context, node string) (syncResponse, error) {
	own := m.snapshot()
	var resp syncResponse
	isServer := m.cluster.IsServer(node)
	if isServer {
		ctx = peer.FromServer(ctx)
	}
	if err := m.cluster.AskVoter(ctx, node, PathSync, syncRequest{own.book, own.ledger.Version, own.sends}, &resp); err != nil {
		return syncResponse{}, err
	}
	m.update(func(s *state) {
		if isServer {
			s.addRecords(resp.Book)
		}
		if resp.Sends {
			s.senderVersion = resp.Version
		}
		switch {
		case resp.Ledger == nil:
		case s.sends:
			s.ledger = m.watcher.Merge(m.node, s.ledger, *resp.Ledger)
		default:
			s.ledger = s.ledger.Follow(*resp.Ledger)
		}
	})
	return resp, nil
}

// syncAll returns the responses of the members that it reached.
func (m *Manager) syncAll(ctx context.Context, nodes []string) map[string]syncResponse {
	var wg sync.WaitGroup
	var mu sync.Mutex
	reached := map[string]syncResponse{}
	for _, node := range nodes {
		wg.Go(func() {
			resp, err := m.sync(ctx, node)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			reached[node] = resp
		})
	}
	wg.Wait()
	return reached
}

// fetchNews calls one member for each digest in gossip that is new to this host. It returns the digests that need no
// further call, and whether a call failed.
func (m *Manager) fetchNews(ctx context.Context, members []member, fetched map[string]bool) (done map[string]bool, retry bool) {
	if !m.mayHaveURLs(m.node) {
		return nil, false
	}
	s := m.snapshot()
	done = map[string]bool{"": true, s.book.digest(): true}
	sources := map[string][]string{}
	for _, p := range members {
		if p.Lost || p.Node == m.node {
			continue
		}
		if !p.trusted {
			retry = retry || p.book != "" && !done[p.book] // a new member gets the roster later
			continue
		}
		var digests []string
		if m.cluster.IsServer(p.Node) {
			digests = append(digests, p.book)
		}
		if p.Sends || s.sends && p.ledger != "" {
			digests = append(digests, p.Node+"/"+p.ledger)
		}
		for _, digest := range digests {
			if done[digest] || fetched[digest] {
				done[digest] = true
				continue
			}
			sources[digest] = append(sources[digest], p.Node)
		}
	}
	var digests, nodes []string
	for digest, have := range sources {
		digests = append(digests, digest)
		nodes = append(nodes, have[rand.N(len(have))])
	}
	reached := m.syncAll(ctx, nodes)
	for i, node := range nodes {
		_, ok := reached[node]
		done[digests[i]] = ok
		retry = retry || !ok
	}
	return done, retry
}
