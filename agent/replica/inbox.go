package replica

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"

	"golang.org/x/sync/semaphore"
)

// An inbox holds this much at most. A card that takes longer than that lasts makes the stream wait.
const (
	inboxBytes  = 4 << 20
	inboxFrames = 16 << 10
)

// inbox holds the frames of a stream that have arrived and are not applied yet. A standby confirms rows when they
// are here, so that no answer of the API waits for its card. So they are applied also if the stream ends.
type inbox struct {
	frames chan *frame
	room   *semaphore.Weighted
}

func newInbox() *inbox {
	return &inbox{make(chan *frame, inboxFrames), semaphore.NewWeighted(inboxBytes)}
}

// weight returns the room that a frame takes. The largest has the inbox to itself.
func (fr *frame) weight() int64 {
	n := len(fr.survivors) * 16
	for i := range fr.rows {
		n += fr.rows[i].Size()
	}
	return int64(min(n, inboxBytes))
}

// receive fills the inbox until the stream ends. The copy has everything up to the revision at.
func (f *Follower) receive(ctx context.Context, stream io.Reader, in *inbox, at int64) error {
	torn := false
	var lasting int64
	for first := true; ; first = false {
		fr, err := readFrame(stream)
		switch {
		case err != nil:
			return fmt.Errorf("the stream broke: %w", err)
		case fr.term < f.cfg.Term():
			return fmt.Errorf("refused a stream of term %d: the cluster is in term %d", fr.term, f.cfg.Term())
		case first != (fr.kind == kindHeader) && fr.kind != kindError:
			return fmt.Errorf("%w: kind %d out of order", errFrame, fr.kind)
		}
		was := at
		switch fr.kind {
		case kindRows:
			if torn = torn || fr.compact > at; len(fr.rows) > 0 {
				at = fr.rows[len(fr.rows)-1].ID
			}
			lasting = max(lasting, newestLasting(fr.rows))
			if !torn && at > was {
				f.journal.add(was, fr)
			}
		case kindMark:
			for _, c := range fr.compacts {
				at = max(at, c.Revision) // the newest changes of etcd may be compacted away
			}
			if torn || at > was { // rows were compacted away unseen
				lasting = at
			}
			torn, was = false, 0
		}
		if err := in.room.Acquire(ctx, fr.weight()); err != nil {
			return err
		}
		select {
		case in.frames <- fr:
		case <-ctx.Done():
			return ctx.Err()
		}
		if !torn && (first || at != was) {
			f.tracker.update(func(t *tracker) { t.received, t.lasting = at, lasting })
		}
	}
}

// applyRest applies what is left in the inbox of a stream that has ended.
func (f *Follower) applyRest(ctx context.Context, in *inbox) error {
	for len(in.frames) > 0 {
		if err := f.applyFrame(f.whileStopping(ctx), <-in.frames); err != nil {
			return err
		}
	}
	return nil
}

// whileStopping returns the context for applying a frame. A promotion ends ctx, and needs what was confirmed. A first
// copy has confirmed nothing, and may take long to index.
func (f *Follower) whileStopping(ctx context.Context) context.Context {
	if f.copy.Notes().Complete {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// newRun notes that the copy may lack rows that were confirmed.
func (t *tracker) newRun() { t.pos.Run, t.promised, t.caughtUp = rand.Uint64()|1, 0, false }
