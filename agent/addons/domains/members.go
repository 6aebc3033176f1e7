package domains

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/avahi"
)

const (
	// newsEvery is how often a member is asked whose tag has not changed.
	newsEvery = 5 * time.Second
	// maxNews limits the services in one answer, in bytes. The rest comes with the next.
	maxNews   = 4 * peering.MaxSize
	tagDigits = 8
)

// gossipTag names this host's book in gossip, and after a dot the lists that it has at first hand; "" = it has neither.
// Gossip only says whom to ask.
func (e *Manager) gossipTag() string {
	book, digest := e.store.read()
	tag := fmt.Sprintf("%.*s", tagDigits, digest)
	var direct []byte
	for _, r := range book.Active() {
		if l := e.peers.get(r.ID); l.directUntil > e.cluster.Clock() {
			direct = fmt.Append(direct, r.ID, l.digest)
		}
	}
	if direct != nil {
		tag += "." + peering.Digest(direct)[:tagDigits]
	}
	return tag
}

// newsRequest has the digests of what the asking member knows.
type newsRequest struct {
	Book  string            `json:"book"`
	Lists map[string]string `json:"lists"` // by peering
}

type news struct {
	Book  peering.Book        `json:"book,omitempty"`
	Lists map[string]listNews `json:"lists,omitempty"`
}

type listNews struct {
	Digest   string        `json:"digest"`
	Services []byte        `json:"services,omitempty"`
	Left     time.Duration `json:"left"`
	Calls    bool          `json:"calls,omitempty"`
	Refusal  string        `json:"refusal,omitempty"`
}

func (e *Manager) handleNews(_ context.Context, _ string, in newsRequest) (news, error) {
	book, digest := e.store.read()
	out, now, room := news{Lists: map[string]listNews{}}, e.cluster.Clock(), maxNews
	if in.Book != digest {
		out.Book = book
	}
	for _, r := range book.Active() {
		l := e.peers.get(r.ID)
		if l.directUntil <= now {
			continue
		}
		n := listNews{Digest: l.digest, Left: l.end - now, Calls: l.callsUntil > now, Refusal: l.refusal}
		if in.Lists[r.ID] != l.digest && n.Left > 0 && len(l.text) <= room {
			n.Services, room = l.text, room-len(l.text)
		}
		out.Lists[r.ID] = n
	}
	return out, nil
}

// fetchNews takes over what a member knows. One that does not answer is asked again by followMembers.
func (e *Manager) fetchNews(ctx context.Context, node string) {
	book, digest := e.store.read()
	req, asked := newsRequest{digest, map[string]string{}}, e.cluster.Clock()
	for _, r := range book.Active() {
		req.Lists[r.ID] = e.peers.get(r.ID).digest
	}
	var got news
	if e.cluster.AskServer(ctx, node, PathNews, req, &got) != nil {
		return
	}
	e.mergeMemberRecords(node, got.Book...)
	for _, r := range e.book().Active() {
		n, c := got.Lists[r.ID], e.peers.get(r.ID).serviceList
		if fresh, err := decodeServiceList(n.Services); err == nil {
			c = fresh
		}
		if n.Left > 0 && c.digest == n.Digest {
			e.applyList(r.ID, c, asked+min(n.Left, peering.Life)) // counted from the question, so no list grows younger
		}
		e.peers.update(r.ID, func(l *peerState) {
			if n.Calls && node < e.node {
				l.yieldUntil = asked + newsEvery
			}
			if n.Refusal != "" {
				l.refusal = avahi.Printable(n.Refusal, maxReason)
			}
		})
	}
}

// otherMembers returns those that are alive.
func (e *Manager) otherMembers() []gossip.Member {
	roster := e.cluster.Roster().Trust()
	return slices.DeleteFunc(e.cluster.KnownMembers(), func(m gossip.Member) bool {
		_, enrolled := roster.Member(m.Node)
		return !enrolled || m.Node == e.node || m.Status != gossip.Alive
	})
}

func (e *Manager) otherServers() []gossip.Member {
	return slices.DeleteFunc(e.otherMembers(), func(m gossip.Member) bool { return !e.cluster.IsServer(m.Node) })
}

// followMembers asks the members that have another book, or lists at first hand, until ctx ends.
func (e *Manager) followMembers(ctx context.Context) {
	type question struct {
		tag string
		at  time.Time
	}
	last := map[string]question{}
	changes := e.cluster.Pool.Watch()
	defer e.cluster.Pool.Unwatch(changes)
	for next := time.Second; wait.ForOr(ctx, next, changes); {
		next = newsEvery
		if !slices.ContainsFunc(e.cluster.Pool.Members(), func(m gossip.Member) bool { return m.Tags[cluster.TagDomains] != "" }) {
			next = lease.Forever // nobody has a book, and gossip tells of the first
		}
		_, digest := e.store.read()
		var wg sync.WaitGroup
		for _, m := range e.otherServers() {
			tag := m.Tags[cluster.TagDomains]
			if strings.HasPrefix(digest, tag) {
				continue
			}
			if q := last[m.Node]; q.tag == tag && time.Since(q.at) < newsEvery {
				next = min(next, newsEvery-time.Since(q.at))
				continue
			}
			last[m.Node] = question{tag, time.Now()}
			wg.Go(func() { e.fetchNews(ctx, m.Node) })
		}
		wg.Wait()
	}
}

func (e *Manager) fetchAllNews(ctx context.Context) {
	var wg sync.WaitGroup
	for _, m := range e.otherServers() {
		wg.Go(func() { e.fetchNews(ctx, m.Node) })
	}
	wg.Wait()
}

// commit puts a record in force, and returns when this host and the members that answer have stored it. The
// others fetch it when they are back, or upgraded.
func (e *Manager) commit(ctx context.Context, r peering.Record) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, m := range e.otherMembers() {
		wg.Go(func() { _ = e.cluster.Ask(ctx, m.Node, PathRecord, r, &cluster.Empty{}) })
	}
	e.mergeRecords(r)
	return e.store.save()
}

func (e *Manager) handleRecord(_ context.Context, from string, r peering.Record) (cluster.Empty, error) {
	e.mergeMemberRecords(from, r)
	return cluster.Empty{}, e.store.save()
}

// mergeMemberRecords takes records from a member. The arbiter writes down which peerings begin or end by them, since that member
// controls its own audit.
func (e *Manager) mergeMemberRecords(from string, records ...peering.Record) {
	was, now := e.mergeRecords(records...)
	if !e.cluster.Quorum.IsLeader() {
		return
	}
	for _, r := range now {
		if before, _ := was.Find(r.ID); r.InForce() != before.InForce() {
			action := "peering ends"
			if r.InForce() {
				action = "peering begins"
			}
			e.audit.Note(audit.Record{By: "the member " + from, Action: action, Target: r.Name, Outcome: api.Carried})
		}
	}
}
