package agent

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"
)

// testJournald takes nothing until reads is closed.
type testJournald struct {
	reads chan struct{}
	terms atomic.Int32 // that the audit has recorded
}

// attach puts j, which may be nil, between an agent and its log.
func (j *testJournald) attach(o Options) Options {
	if j == nil {
		return o
	}
	o.Log = slog.New(heldHandler{o.Log.Handler(), j.reads})
	o.Journal = func(_ string, fields map[string]string) error {
		if <-j.reads; fields["RELEVO_ACTION"] == "new term" && fields["RELEVO_TERM"] == "2" {
			j.terms.Add(1)
		}
		return nil
	}
	return o
}

type heldHandler struct {
	slog.Handler
	until chan struct{}
}

func (h heldHandler) Handle(ctx context.Context, r slog.Record) error {
	<-h.until
	return h.Handler.Handle(ctx, r)
}

// TestWholeJournaldReadsNothing: neither the log nor the audit holds up a renewal or a failover, and the audit arrives later.
func TestWholeJournaldReadsNothing(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		j := &testJournald{reads: make(chan struct{})}
		for _, h := range w.hosts {
			h.journald = j
		}
		func() {
			defer close(j.reads)
			w.host("n1").adopt(100)
			w.start()
			w.steady("n1", 1)
			w.host("n1").crash()
			w.until(time.Minute, "n2 serves", w.host("n2").serving)
			time.Sleep(time.Minute)
			for _, h := range w.hosts[1:] {
				if err := h.agent.mastership.Alive(); err != nil || h.endedItself() {
					t.Errorf("the loop of %s stands still: %v", h.name, err)
				}
			}
			if !w.host("n2").serving() {
				t.Error("n2 has stopped")
			}
		}()
		w.until(time.Second, "the journal has the new term", func() bool { return j.terms.Load() > 0 })
	})
}
