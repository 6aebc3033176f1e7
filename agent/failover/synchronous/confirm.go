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

// PathStore is the path of a long-lived call from a standby to the master. The standby streams its confirmations in
// the request body, since a call for each write would cost more than the write.
//
// A message has Run, Confirmed and Stored of the standby's replica.Position, of eight bytes each. Confirmed is withdrawn
// at the end of the stream: the master answers when it no longer waits for this standby, or after leaveLimit.
const PathStore = "/v1/synchronous/store"

const (
	messageSize = 24
	withdrawn   = -1
	maxMessages = peer.MaxBody/messageSize - 1 // per call; the standby then opens a new one
)

// Register mounts the call.
func (g *Guard) Register(mux *rpc.Mux) {
	mux.Serve(PathStore, rpc.AmongServers, http.HandlerFunc(g.serveConfirm))
}

// serveConfirm reads the stream of one standby's confirmations, on the master, and gives each to [lease.Gate].
// Only the newest call of a standby counts, and only while this host runs the term that the call names.
func (g *Guard) serveConfirm(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 { // Release 9 reads this answer: its standby first asks without a body whether the path exists.
		return
	}
	from := peer.NodeOf(r)
	term, err := strconv.ParseUint(r.URL.Query().Get("term"), 10, 64)
	refuse := func(why string) {
		w.Header().Set("Connection", "close") // else the server waits for the end of the body
		http.Error(w, why, http.StatusConflict)
	}
	if err != nil || !g.cluster.InRaft(from) {
		refuse("only a candidate confirms, for a term")
		return
	}
	machine, _ := strconv.ParseUint(r.URL.Query().Get("machine"), 10, 64) // without one the standby is no storer
	g.mu.Lock()
	g.callCounts[from]++
	call := g.callCounts[from]
	g.mu.Unlock()
	confirmer := lease.Confirmer{Node: from}
	// deliver gives an event to lease.Gate if this call still counts, and reports whether it does.
	deliver := func(ev lease.Event) bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		current := g.duty.Runs && g.duty.Term == term && g.callCounts[from] == call
		if current {
			g.stepLocked(ev)
		}
		return current
	}
	message := make([]byte, messageSize)
	for {
		_, err := io.ReadFull(r.Body, message)
		if err == io.EOF {
			return
		}
		if err != nil {
			deliver(lease.Withdrawn{Confirmer: confirmer})
			return
		}
		confirmer.Run = binary.BigEndian.Uint64(message)
		revision := int64(binary.BigEndian.Uint64(message[8:]))
		if revision < 0 { // withdrawn
			break
		}
		if machine != 0 { // first, so that one change of the set records all roles
			deliver(lease.Stored{Node: from, Run: machine, Revision: int64(binary.BigEndian.Uint64(message[16:]))})
		}
		if !deliver(lease.Offered{Confirmer: confirmer, Revision: revision}) {
			refuse(fmt.Sprintf("%s does not serve term %d", g.cluster.Config.Node, term))
			return
		}
	}
	if deliver(lease.Withdrawn{Confirmer: confirmer}) {
		ctx, cancel := context.WithTimeout(r.Context(), leaveLimit)
		defer cancel()
		g.waitUntil(ctx, func() bool { return !g.machine.WaitsFor(confirmer) })
	}
}

// canConfirm reports whether this host confirms writes: it is configured to, is not stopping, and could be promoted.
func (g *Guard) canConfirm() bool {
	promotable, _ := g.readiness.Promotable()
	return promotable && g.isEnabled() && !g.leaving.Load()
}

// awaitConfirmChange returns when what this standby would confirm may have changed, or when done delivers.
func (g *Guard) awaitConfirmChange(ctx context.Context, done <-chan struct{}) {
	_, promotable := g.readiness.Promotable()
	var confirms <-chan struct{}
	if g.canConfirm() {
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

// runConfirmer keeps a stream of confirmations open to the present master, if that wants them, until ctx ends.
func (g *Guard) runConfirmer(ctx context.Context) {
	retry := wait.Backoff{First: 100 * time.Millisecond, Longest: 2 * time.Second}
	for ctx.Err() == nil {
		changed := g.cluster.Changed()
		state := g.cluster.Quorum.State()
		pos := g.host.Follower.Position()
		if !g.canConfirm() || pos.Confirmed == 0 || pos.Term != state.Term || state.Released {
			g.awaitConfirmChange(ctx, changed)
			continue
		}
		if master, _ := g.cluster.Member(state.Holder); master.Tags[cluster.TagConfirms] != cluster.ConfirmsOn {
			wait.ForOr(ctx, retry.Longest, changed) // the hosts are configured differently, as while an operator changes that
			continue
		}
		begin := time.Now()
		err := g.confirmTo(ctx, state.Holder, state.Term)
		if time.Since(begin) > retry.Longest {
			retry.Reset()
		}
		if err != nil {
			g.cluster.Log.Debug("writes are not confirmed", "master", state.Holder, "err", err)
			wait.ForOr(ctx, retry.Next(), changed)
		}
	}
}

// confirmTo streams confirmations to master in the body of one HTTP request. It returns when the master answers, the
// term ends, or this standby has no more to send in that request.
func (g *Guard) confirmTo(ctx context.Context, master string, term uint64) error {
	g.update(func() { g.confirming = true })
	defer g.update(func() { g.confirming = false })
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	body, bodyWriter := io.Pipe()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("%s?term=%d&machine=%d", PathStore, term, g.cluster.Machine), body)
	if err != nil {
		return err
	}
	answered := make(chan error, 1)
	go func() {
		resp, err := g.cluster.Port.Do(master, req)
		if err == nil {
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				err = errors.New(resp.Status)
			}
		}
		body.Close()
		cancel()
		answered <- err
	}()
	// A write to a lost master blocks, and TCP reports that too late. So abort the call when the term changes.
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		g.awaitOtherTerm(ctx, term)
		cancel()
		bodyWriter.CloseWithError(ctx.Err())
	}()
	g.sendConfirmations(ctx, bodyWriter, term)
	bodyWriter.CloseWithError(ctx.Err())
	<-watched
	return <-answered
}

// awaitOtherTerm returns when the agreed term is not term, or ctx ends.
func (g *Guard) awaitOtherTerm(ctx context.Context, term uint64) {
	for {
		changed := g.cluster.Changed()
		if ctx.Err() != nil || g.cluster.Quorum.State().Term != term {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// sendConfirmations writes a message to w whenever the replica has advanced in term. It returns after maxMessages, after
// a failed write, or after the message that withdraws this standby.
func (g *Guard) sendConfirmations(ctx context.Context, w io.Writer, term uint64) {
	var last [messageSize]byte
	for sent := 0; sent < maxMessages && ctx.Err() == nil; {
		pos := g.host.Follower.Position()
		canConfirm := g.canConfirm()
		switch {
		case !canConfirm:
			pos.Confirmed = withdrawn
		case pos.Term != term: // the replica follows another term
			pos.Confirmed = 0
			pos.Stored = 0
		}
		var message [messageSize]byte
		binary.BigEndian.PutUint64(message[:], pos.Run)
		binary.BigEndian.PutUint64(message[8:], uint64(pos.Confirmed))
		binary.BigEndian.PutUint64(message[16:], uint64(pos.Stored))
		if message != last {
			if _, err := w.Write(message[:]); err != nil || !canConfirm {
				return
			}
			last = message
			sent++
		}
		g.awaitConfirmChange(ctx, nil)
	}
}
