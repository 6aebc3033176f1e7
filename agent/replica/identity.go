package replica

import (
	"context"
	"io"
	"maps"
	"time"

	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/util/wait"
)

// runIdentity mirrors the identity whenever a heartbeat brings another digest than the
// mirror's. A complete mirror stays until the new one is complete.
func (f *Follower) runIdentity(ctx context.Context) error {
	f.publishIdentity(f.mirror.Load())
	backoff := wait.Backoff{First: f.cfg.retryMin, Longest: f.cfg.retryMax}
	loggedAt := time.Duration(0)
	var retry <-chan time.Time
	var changed <-chan struct{} // ends the pause after a failure; nil = there is none
	var want string
	checkedAt := f.cfg.Clock()
	for {
		select {
		case <-ctx.Done():
			return nil
		case d := <-f.identityDigests:
			if d == want && retry != nil {
				continue // the pause after a failure is not over
			}
			want = d
		case <-retry:
		case <-changed:
			backoff.Reset()
		}
		retry, changed = nil, nil
		if now := f.cfg.Clock(); now-checkedAt >= f.cfg.recheckEvery {
			checkedAt = now
			if err := f.mirror.Recheck(); err != nil {
				f.cfg.Log.Error("the mirror of the identity cannot be used; fetching it again", "err", err)
				f.publishIdentity(err)
			}
		}
		if want == f.mirror.Digest() {
			f.publishIdentity(f.mirror.Expire())
			continue
		}
		next, query := f.cfg.Changed(), f.query()
		inTerm, endTerm := f.untilNextTerm(ctx)
		err := f.mirror.Update(inTerm, func(ctx context.Context, e *files.Entry) (io.ReadCloser, error) {
			q, path := maps.Clone(query), pathIdentity
			if e != nil {
				path = pathFile
				q.Set("checks_damage", "1") // Release 8 reads this.
				q.Set("path", e.Path)
				q.Set("sha256", e.SHA256)
			}
			resp, err := f.request(ctx, path, q)
			if err != nil {
				return nil, err
			}
			return resp.Body, nil
		})
		endTerm()
		if ctx.Err() != nil {
			return nil
		}
		f.publishIdentity(err)
		if err != nil {
			pause := backoff.Next()
			if now := f.cfg.Clock(); loggedAt == 0 || now > loggedAt+time.Minute {
				loggedAt = now
				f.cfg.Log.Warn("cannot mirror the identity", "retry", pause, "err", err)
			}
			retry, changed = time.After(pause), next
			continue
		}
		backoff.Reset()
		loggedAt = 0
		f.cfg.Log.Info("mirrored the identity", "digest", f.mirror.Digest(), "files", f.mirror.Len())
	}
}

// publishIdentity updates the Position from the mirror. err is that of the last attempt.
func (f *Follower) publishIdentity(err error) {
	f.tracker.update(func(t *tracker) {
		t.identityComplete = f.mirror.Digest() != ""
		t.pos.IdentityDigest = f.mirror.Digest()
		t.identityErr, t.identityReason = errText(err, ""), identityReason(err)
		if err == nil && !t.identityComplete {
			t.identityErr = "the identity has not been mirrored yet"
		}
	})
}
