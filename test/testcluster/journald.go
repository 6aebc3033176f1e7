package testcluster

import (
	"context"
	"log/slog"
	"sync/atomic"

	"relevo.dev/relevo/agent"
)

// Journald takes nothing until reads is closed.
type Journald struct {
	Reads chan struct{}
	Terms atomic.Int32 // that the audit has recorded
}

// attach puts j, which may be nil, between an agent and its log.
func (j *Journald) attach(o agent.Options) agent.Options {
	if j == nil {
		return o
	}
	o.Log = slog.New(heldHandler{o.Log.Handler(), j.Reads})
	o.Journal = func(_ string, fields map[string]string) error {
		if <-j.Reads; fields["RELEVO_ACTION"] == "new term" && fields["RELEVO_TERM"] == "2" {
			j.Terms.Add(1)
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
