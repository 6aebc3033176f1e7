package replica

import (
	"context"
	"io"
	"maps"
	"net/url"
	"time"

	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/util/wait"
)

// runIdentity keeps this standby's copy of the master's identity (the mirror) up to date until ctx ends. It fetches the
// identity whenever a heartbeat brings a digest that differs from the mirror's. After a failure it retries with a
// backoff, because the master may have been unreachable or in the middle of changing its files. A complete mirror stays
// in place until the new one is complete.
func (f *Follower) runIdentity(ctx context.Context) error {
	f.publishIdentity(f.mirror.Load())
	backoff := wait.Backoff{First: f.cfg.retryMin, Longest: f.cfg.retryMax}
	loggedAt := time.Duration(0)
	var retry <-chan time.Time
	var changed <-chan struct{} // a new master ends the pause after a failure; nil = no pause
	var masterDigest string
	checkedAt := f.cfg.Clock()
	for {
		select {
		case <-ctx.Done():
			return nil
		case digest := <-f.identityDigests:
			if digest == masterDigest && retry != nil {
				continue // the pause after a failure is not over
			}
			masterDigest = digest
		case <-retry:
		case <-changed:
			backoff.Reset()
		}
		retry = nil
		changed = nil
		// This host's disk may have damaged the mirror. Recheck then clears its digest, so that it is fetched below.
		if now := f.cfg.Clock(); now-checkedAt >= f.cfg.recheckEvery {
			checkedAt = now
			if err := f.mirror.Recheck(); err != nil {
				f.cfg.Log.Error("the mirror of the identity cannot be used; fetching it again", "err", err)
				f.publishIdentity(err)
			}
		}
		if masterDigest == f.mirror.Digest() {
			// There is nothing to fetch. Only drop the files that the master deleted long enough ago.
			f.publishIdentity(f.mirror.Expire())
			continue
		}
		nextChange := f.cfg.Changed()
		query := f.commonParams()
		termCtx, endTerm := f.untilNextTerm(ctx)
		err := f.mirror.Update(termCtx, func(ctx context.Context, entry *files.Entry) (io.ReadCloser, error) {
			return f.fetchIdentity(ctx, maps.Clone(query), entry)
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
			retry = time.After(pause)
			changed = nextChange
			continue
		}
		backoff.Reset()
		loggedAt = 0
		f.cfg.Log.Info("mirrored the identity", "digest", f.mirror.Digest(), "files", f.mirror.Len())
	}
}

// fetchIdentity requests one file of the identity from the master, or the manifest if entry is nil. It adds the file's
// parameters to query.
func (f *Follower) fetchIdentity(ctx context.Context, query url.Values, entry *files.Entry) (io.ReadCloser, error) {
	path := pathIdentity
	if entry != nil {
		path = pathFile
		query.Set("path", entry.Path)
		query.Set("sha256", entry.SHA256)
	}
	resp, err := f.request(ctx, path, query)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// publishIdentity records in the Position whether this standby has a complete copy of the master's identity (the
// mirror), and which. err is the result of the last attempt to load or update that copy.
func (f *Follower) publishIdentity(err error) {
	f.tracker.update(func(t *tracker) {
		t.identityComplete = f.mirror.Digest() != ""
		t.pos.IdentityDigest = f.mirror.Digest()
		t.identityErr = errText(err, "")
		t.identityReason = identityReason(err)
		if err == nil && !t.identityComplete {
			t.identityErr = "the identity has not been mirrored yet"
		}
	})
}
