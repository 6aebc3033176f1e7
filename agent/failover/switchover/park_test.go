package switchover

import (
	"context"
	"errors"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/replica"
)

// TestCompareWholeOrTail: the newest revisions are always equal, so they must not hide a difference in the old ones.
func TestCompareWholeOrTail(t *testing.T) {
	const head = 10 * drain.TailRows
	reset := syscall.ECONNRESET
	differs := &peer.StatusError{Status: http.StatusServiceUnavailable, Message: replica.ErrDiffers.Error()}
	for _, c := range []struct {
		name     string
		whole    []error // the results of the first comparisons of all revisions; a further one never ends
		wantTail bool
		wantErr  error
	}{
		{name: "equal", whole: []error{nil}},
		{name: "equal after a lost connection", whole: []error{reset, nil}},
		{name: "too slow", wantTail: true},
		{name: "too slow after a lost connection", whole: []error{reset}, wantTail: true},
		{name: "too slow after a difference", whole: []error{differs}, wantErr: differs},
		{name: "a lost connection after a difference", whole: []error{differs, reset}, wantErr: differs},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				calls := 0
				comparedTail := false
				err := compareWholeOrTail(t.Context(), head, func(ctx context.Context, after int64) error {
					if after == head-drain.TailRows {
						comparedTail = true
						return nil
					}
					calls++
					if calls <= len(c.whole) {
						return c.whole[calls-1]
					}
					<-ctx.Done()
					return ctx.Err()
				})
				if !errors.Is(err, c.wantErr) || comparedTail != c.wantTail {
					t.Errorf("got %v, tail compared: %v; want %v, %v", err, comparedTail, c.wantErr, c.wantTail)
				}
			})
		})
	}
}
