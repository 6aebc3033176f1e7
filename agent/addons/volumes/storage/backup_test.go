package storage

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The copy takes a minute, and the master is silent for some of that.
func TestAwaitCopyOutlastsSilence(t *testing.T) {
	for silence, want := range map[time.Duration]error{0: nil, 20 * time.Second: nil, time.Hour: ErrNotServing} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			done := false
			err := AwaitCopy(t.Context(), "notes", func(context.Context, string) ([]api.App, error) {
				switch {
				case time.Since(begin) < silence:
					return nil, ErrNotServing
				case time.Since(begin) < time.Minute:
					return []api.App{{Name: "notes", Work: &api.AppWork{Verb: api.VerbAppCopy}}}, nil
				}
				done = true
				return []api.App{{Name: "notes"}}, nil
			}, func() bool { return true })
			if !errors.Is(err, want) || done != (err == nil) {
				t.Errorf("after a silence of %v: %v, want %v; the copy is done: %v", silence, err, want, done)
			}
		})
	}
}

func TestAwaitCopyDistrustsNewMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idle := func(context.Context, string) ([]api.App, error) { return []api.App{{Name: "notes"}}, nil }
		if err := AwaitCopy(t.Context(), "notes", idle, func() bool { return false }); !errors.Is(err, ErrMasterChanged) {
			t.Errorf("got %v, want %v", err, ErrMasterChanged)
		}
	})
}
