package replica

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"

	"golang.org/x/sync/semaphore"
)

// The limits of an inbox. If the disk is so slow that the inbox fills up, the stream has to wait.
const (
	inboxBytes  = 4 << 20
	inboxFrames = 16 << 10
)

// inbox holds the frames of a stream that have arrived but are not applied yet. A standby confirms rows as soon as they
// are in the inbox, so that API responses never wait for its disk. The frames must therefore be applied even if the
// stream ends.
type inbox struct {
	frames chan *frame
	room   *semaphore.Weighted
}

func newInbox() *inbox {
	return &inbox{make(chan *frame, inboxFrames), semaphore.NewWeighted(inboxBytes)}
}

// weight returns how many of the inbox's bytes a frame occupies. It is capped, so that even the largest frame fits into
// an empty inbox.
func (fr *frame) weight() int64 {
	const survivorBytes = 16
	n := len(fr.survivors) * survivorBytes
	for i := range fr.rows {
		n += fr.rows[i].Size()
	}
	return int64(min(n, inboxBytes))
}

// receive reads frames from the stream into the inbox until the stream ends, and returns why it ended. revision is
// where the replica ends when the stream begins.
//
// It also writes new rows to the journal, where they survive a restart of the agent, and reports them to the tracker as
// received. That lets the standby confirm them to the master before they are applied. It does neither while the rows
// are inconsistent, that is, from rows that the master had already compacted until the compaction mark.
func (f *Follower) receive(ctx context.Context, stream io.Reader, in *inbox, revision int64) error {
	inconsistent := false
	var lasting int64 // the revision of the newest lasting write received
	for first := true; ; first = false {
		fr, err := readFrame(stream)
		switch {
		case err != nil:
			return fmt.Errorf("the stream broke: %w", err)
		case fr.term < f.cfg.Term():
			return fmt.Errorf("refused a stream of term %d: the cluster is in term %d", fr.term, f.cfg.Term())
		case first != (fr.kind == kindHeader) && fr.kind != kindError: // the header comes first, and only then
			return fmt.Errorf("%w: kind %d out of order", errFrame, fr.kind)
		}
		previous := revision
		switch fr.kind {
		case kindRows:
			inconsistent = inconsistent || fr.compact > revision
			if len(fr.rows) > 0 {
				revision = fr.rows[len(fr.rows)-1].ID
			}
			lasting = max(lasting, newestLasting(fr.rows))
			if !inconsistent && revision > previous {
				f.journal.add(previous, fr)
			}
		case kindMark:
			for _, c := range fr.compacts {
				revision = max(revision, c.Revision) // the newest changes of etcd may be compacted away
			}
			if inconsistent || revision > previous { // rows were compacted away before they were sent, and may have been lasting
				lasting = revision
			}
			inconsistent = false
			previous = 0 // forces the update of the tracker below
		}
		if err := in.room.Acquire(ctx, fr.weight()); err != nil {
			return err
		}
		select {
		case in.frames <- fr:
		case <-ctx.Done():
			return ctx.Err()
		}
		if !inconsistent && (first || revision != previous) {
			f.tracker.update(func(t *tracker) {
				t.receivedUpTo = revision
				t.lastingRevision = lasting
			})
		}
	}
}

// drainInbox applies the frames that are left in the inbox after the stream has ended.
func (f *Follower) drainInbox(ctx context.Context, in *inbox) error {
	for len(in.frames) > 0 {
		if err := f.applyFrame(f.applyContext(ctx), <-in.frames); err != nil {
			return err
		}
	}
	return nil
}

// applyContext returns the context in which to apply a frame. For a complete replica it ignores the cancellation of
// ctx: a promotion cancels ctx, but needs all confirmed rows. An incomplete replica has confirmed nothing and may take
// long to index, so that work can be cancelled.
func (f *Follower) applyContext(ctx context.Context) context.Context {
	if f.copy.Notes().Complete {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// startNewRun withdraws all confirmations that this standby has sent to the master, because the replica may lack
// confirmed rows. It does so by choosing a new [Position.Run]: a confirmation holds only as long as that number stays
// the same.
func (t *tracker) startNewRun() {
	t.pos.Run = rand.Uint64() | 1 // never 0
	t.highestConfirmed = 0
	t.caughtUp = false
}
