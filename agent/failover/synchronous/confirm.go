package synchronous

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathConfirm is the path of the call in whose body a standby confirms, as long as it follows the master. A call for
// each write would cost a board more than the write.
//
// A message is the standby's run and a revision, of eight bytes each. The revision "withdrawn" is the last: the
// master answers when it waits for this standby no more.
const PathConfirm = "/v1/synchronous/confirm"

const (
	messageSize = 16
	withdrawn   = -1
	maxMessages = peer.MaxBody/messageSize - 1 // then the next call goes on
)

// Register mounts the call.
func (g *Guard) Register(mux *rpc.Mux) { mux.Serve(PathConfirm, http.HandlerFunc(g.serveConfirm)) }

// serveConfirm takes the confirmations of one standby on the master.
func (g *Guard) serveConfirm(w http.ResponseWriter, r *http.Request) {
	from := peer.NodeOf(r)
	term, err := strconv.ParseUint(r.URL.Query().Get("term"), 10, 64)
	refuse := func(why string) {
		w.Header().Set("Connection", "close") // else the server waits for the end of the body
		http.Error(w, why, http.StatusConflict)
	}
	if err != nil || !g.cluster.IsServer(from) {
		refuse("only a candidate confirms, for a term")
		return
	}
	g.mu.Lock()
	g.callers[from]++
	call := g.callers[from]
	g.mu.Unlock()
	who := lease.Confirmer{Node: from}
	tell := func(ev lease.Event) bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		counts := g.duty.Runs && g.duty.Term == term && g.callers[from] == call
		if counts {
			g.stepLocked(ev)
		}
		return counts
	}
	for b := make([]byte, messageSize); ; {
		if _, err := io.ReadFull(r.Body, b); err == io.EOF {
			return
		} else if err != nil {
			tell(lease.Withdrawn{Confirmer: who})
			return
		}
		who.Run = binary.BigEndian.Uint64(b)
		revision := int64(binary.BigEndian.Uint64(b[8:]))
		if revision < 0 {
			break
		}
		if !tell(lease.Offered{Confirmer: who, Revision: revision}) {
			refuse(fmt.Sprintf("%s does not serve term %d", g.cluster.Config.Node, term))
			return
		}
	}
	if tell(lease.Withdrawn{Confirmer: who}) {
		ctx, cancel := context.WithTimeout(r.Context(), leaveLimit)
		defer cancel()
		g.await(ctx, func() bool { return !g.machine.WaitsFor(who) })
	}
}

// offers reports whether this host would confirm: it could be promoted with what it gets.
func (g *Guard) offers() bool {
	promotable, _ := g.readiness.Promotable()
	return promotable && g.isOn() && !g.leaving.Load()
}

// awaitNews returns when what this standby would tell may have changed, or when done delivers.
func (g *Guard) awaitNews(ctx context.Context, done <-chan struct{}) {
	_, promotable := g.readiness.Promotable()
	var confirms <-chan struct{}
	if g.offers() {
		confirms = g.host.Follower.Confirms()
	}
	select {
	case <-ctx.Done():
	case <-done:
	case <-g.reoffer:
	case <-promotable:
	case <-confirms:
	}
}

// confirm calls each master that wants confirmations, until ctx ends.
func (g *Guard) confirm(ctx context.Context) {
	retry := wait.Backoff{First: 100 * time.Millisecond, Longest: 2 * time.Second}
	for ctx.Err() == nil {
		changed := g.cluster.Changed()
		s, pos := g.cluster.Quorum.State(), g.host.Follower.Position()
		if !g.offers() || pos.Confirmed == 0 || pos.Term != s.Term || s.Released {
			g.awaitNews(ctx, changed)
			continue
		}
		if m, _ := g.cluster.Member(s.Holder); m.Tags[cluster.TagConfirms] != cluster.ConfirmsOn {
			wait.ForOr(ctx, retry.Longest, changed) // the hosts are set differently, as while a person changes that
			continue
		}
		begin := time.Now()
		err := g.confirmTo(ctx, s.Holder, s.Term)
		if time.Since(begin) > retry.Longest {
			retry.Reset()
		}
		if err != nil {
			g.cluster.Log.Debug("writes are not confirmed", "master", s.Holder, "err", err)
			wait.ForOr(ctx, retry.Next(), changed)
		}
	}
}

// confirmTo makes one call.
func (g *Guard) confirmTo(ctx context.Context, master string, term uint64) error {
	g.change(func() { g.confirming = true })
	defer g.change(func() { g.confirming = false })
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	body, out := io.Pipe()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, PathConfirm+"?term="+strconv.FormatUint(term, 10), body)
	if err != nil {
		return err
	}
	answered := make(chan error, 1)
	go func() {
		resp, err := g.cluster.Port.Do(master, req)
		if err == nil {
			if resp.Body.Close(); resp.StatusCode != http.StatusOK {
				err = errors.New(resp.Status)
			}
		}
		body.Close()
		cancel()
		answered <- err
	}()
	// A master that is lost takes no more bytes, and only the next term tells so in time.
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for changed := g.cluster.Changed(); ctx.Err() == nil && g.cluster.Quorum.State().Term == term; changed = g.cluster.Changed() {
			select {
			case <-ctx.Done():
			case <-changed:
			}
		}
		cancel()
		out.CloseWithError(ctx.Err())
	}()
	g.send(ctx, out, term)
	out.CloseWithError(ctx.Err())
	<-watched
	return <-answered
}

// send writes a message whenever the copy has got further in a term.
func (g *Guard) send(ctx context.Context, out io.Writer, term uint64) {
	var last [messageSize]byte
	for n := 0; n < maxMessages && ctx.Err() == nil; g.awaitNews(ctx, nil) {
		pos, offers := g.host.Follower.Position(), g.offers()
		switch {
		case !offers:
			pos.Confirmed = withdrawn
		case pos.Term != term:
			pos.Confirmed = 0
		}
		var b [messageSize]byte
		binary.BigEndian.PutUint64(b[:], pos.Run)
		binary.BigEndian.PutUint64(b[8:], uint64(pos.Confirmed))
		if b == last {
			continue
		}
		if _, err := out.Write(b[:]); err != nil || !offers {
			return
		}
		last, n = b, n+1
	}
}
