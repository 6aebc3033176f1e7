package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// A host that lost its vote while it was off still has a Raft log in which it votes. Raft does not
// correct that: it sends nothing to hosts that are not in its configuration. So this host asks the
// other members whether it still is a Raft server.

// checkOwnServer finds out whether this host's own list of Raft servers is out of date, and notes the
// answer in the Directory.
func (m *Manager) checkOwnServer(ctx context.Context) {
	servers, err := m.cluster.Quorum.Servers()
	if err != nil || m.cluster.Quorum.Leader() != "" || !(cluster.View{Servers: servers}).Includes(m.node) {
		m.cluster.DroppedByRaft.Store(false)
		return
	}
	switch v := m.cluster.OthersView(ctx); {
	case v.Arbiter == "":
	case v.Includes(m.node):
		m.cluster.DroppedByRaft.Store(false)
	case !m.cluster.DroppedByRaft.Load():
		m.cluster.DroppedByRaft.Store(m.serverConfirmsDrop(ctx))
	}
}

// serverConfirmsDrop reports whether a host with the CA's key has an arbiter, and does not list this host in Raft. Any
// member could claim that.
func (m *Manager) serverConfirmsDrop(ctx context.Context) bool {
	return slices.ContainsFunc(m.cluster.Signers(false), func(node string) bool {
		var s cluster.SummaryView
		err := m.cluster.AskServer(ctx, node, cluster.PathSummary, cluster.Empty{}, &s)
		return err == nil && s.Arbiter != "" && s.View != nil && !s.View.Includes(m.node) && m.trust.HasCAKey(ctx, node)
	})
}

// SetFormerVoteAside puts the vote aside that this host had before it joined again with another key,
// unless a member reports that the vote still counts. Such a host was removed, and its own Raft log
// does not say so. If it had the only vote, it would elect itself and lead the others back to the
// state of that time.
func (m *Manager) SetFormerVoteAside(ctx context.Context) error {
	if m.cluster.Roster().Has(m.node, m.cluster.Identity.KeySum()) {
		return nil
	}
	cfg := m.cluster.QuorumConfig()
	s, err := quorum.LastKnownState(cfg)
	if err != nil {
		return nil // OpenQuorum, which follows, reports it better
	}
	if e, ok := s.Trust.Member(m.node); !ok || bytes.Equal(e.Key, m.cluster.Identity.KeySum()) || m.isServerForOthers(ctx, s.Trust) {
		return nil
	}
	aside := cfg.Dir + ".before"
	if err := errors.Join(os.RemoveAll(aside), os.Rename(cfg.Dir, aside)); err != nil {
		return fmt.Errorf("set aside the vote that this host had before it joined again: %w", err)
	}
	m.log.Info("this host has joined again: the state of its former vote is set aside", "folder", aside, "term", s.Term)
	return nil
}

// isServerForOthers reports whether any other member lists this host as a Raft server.
func (m *Manager) isServerForOthers(ctx context.Context, t quorum.Trust) bool {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	var listed atomic.Bool
	var wg sync.WaitGroup
	for _, e := range t.Members {
		if e.Node == m.node {
			continue
		}
		wg.Go(func() {
			var s struct {
				View *cluster.View `json:"view"`
			}
			if m.cluster.Port.PostJSON(ctx, e.Node, cluster.PathSummary, cluster.Empty{}, &s) == nil && s.View != nil && s.View.Includes(m.node) && !m.cluster.Port.Guest(e.Node) {
				listed.Store(true)
			}
		})
	}
	wg.Wait()
	return listed.Load()
}
