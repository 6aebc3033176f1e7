package host

import (
	"bytes"
	"context"
	"os"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestPrecheck: the copy is checked while the follower has it open. A takeover relies on that for a short time,
// and only for the same file.
func TestPrecheck(t *testing.T) {
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, tt := range map[string]struct {
		between func(d *Dataset)
		relies  bool
	}{
		"at once": {func(*Dataset) {}, true},
		"later":   {func(d *Dataset) { d.lastCheck.at = time.Now().Add(-precheckValidity) }, false},
		"another file": {func(d *Dataset) {
			b, err := os.ReadFile(d.Copy)
			must(err)
			must(os.WriteFile(d.Copy+".new", b, 0o600))
			must(os.Rename(d.Copy+".new", d.Copy))
		}, false},
	} {
		d := newDataset(t)
		follower, err := kine.OpenCopy(ctx, d.Copy)
		must(err)
		must(d.Precheck(ctx))
		must(follower.Close(ctx))
		if _, err := os.Stat(d.DataDir); err == nil {
			t.Error("the check has made a folder")
		}
		must(os.Mkdir(d.DataDir, 0o755))
		// Only a check of all pages notices a wrong count of the free ones.
		b, err := os.ReadFile(d.Copy)
		must(err)
		copy(b[36:40], bytes.Repeat([]byte{1}, 4))
		must(os.WriteFile(d.Copy, b, 0o600))
		tt.between(d)
		if err := d.Verify(ctx); (err == nil) != tt.relies {
			t.Errorf("%s: %v", name, err)
		}
		if err := d.Precheck(ctx); (err == nil) != tt.relies {
			t.Errorf("%s, the next check: %v", name, err)
		}
	}
}

// endlessStore has a copy whose check does not finish.
type endlessStore struct {
	store
	began chan struct{}
}

func (s endlessStore) verify(ctx context.Context) (revlog.Notes, error) {
	close(s.began)
	<-ctx.Done()
	return revlog.Notes{}, ctx.Err()
}

func (endlessStore) copyNotes(context.Context) (revlog.Notes, error) {
	return revlog.Notes{Complete: true}, nil
}

// hurried announces a deadline and does not end at it, so that a busy machine cannot fail the test.
type hurried struct{ context.Context }

func (hurried) Deadline() (time.Time, bool) { return time.Now(), true }

// TestTakeoverOutlastsCheck: it ends a check that began before it, and begins no other.
func TestTakeoverOutlastsCheck(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d := newDataset(t)
	s := endlessStore{began: make(chan struct{})}
	go func() { _, _ = d.verifyCopy(ctx, s) }()
	<-s.began
	if notes, err := d.verifyWithinDeadline(hurried{ctx}, s); err != nil || !notes.Complete {
		t.Errorf("the takeover gets %+v (%v)", notes, err)
	}
}
