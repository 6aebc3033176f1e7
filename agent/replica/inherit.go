package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
)

// After a switchover, the old master's datastore has exactly the rows with which the new master began. So that
// datastore becomes the old master's replica, and the host fetches only what was written since. In any other case the
// datastore stays where it is, for `relevo diff-lost`, and the replica is copied as on any standby.

// FormerDatastore describes the datastore with which this host was the master.
type FormerDatastore struct {
	Own    Movable
	Source *Source // may still have Own open for a moment after the term has ended
	// Handover is called again whenever FollowerConfig.Changed announces a change.
	Handover func() Handover
	// SuccessorTimeout limits the wait for a successor to serve. After that time the follower fetches all rows instead.
	SuccessorTimeout time.Duration

	loggedReason   string // the last logged reason against reuse: the follower may retry every few seconds, for days
	checkedTerm    uint64
	damageCheckErr error // the result of findDamage for checkedTerm
}

// Handover tells what the voters know about the end of this host's mastership.
type Handover struct {
	// Term is the term in which this host served its own datastore. It is 0 if there was none, or if that term ended
	// without being given back.
	Term uint64
	// Succeeded means that a master has served a later term. Until then the datastore must stay in place: if the
	// successor's promotion fails, this host continues with it.
	Succeeded bool
}

// Movable is a datastore that can be turned into a replica.
type Movable interface {
	Datastore
	// File returns the path of its database.
	File() string
	// BecomeCopy moves the datastore to path, where it replaces a closed replica, and stores the notes in it. kine or
	// etcd must not be running. Wherever the move fails or is interrupted, all data is at one of the two places.
	BecomeCopy(ctx context.Context, path string, n revlog.Notes) error
	// FindDamage reads the whole datastore; see [IsDamaged] for the error. A full check takes longer, and finds more.
	FindDamage(ctx context.Context, full bool) error
	// Aside moves the datastore out of the way, and returns its new path.
	Aside(ctx context.Context, term uint64) (string, error)
}

// FindDamage implements [Movable].
func (p Kine) FindDamage(ctx context.Context, full bool) error {
	return kine.FindDamage(ctx, string(p), full)
}

// Aside implements [Movable].
func (p Kine) Aside(ctx context.Context, term uint64) (string, error) {
	return kine.Aside(ctx, string(p), term)
}

// File implements [Movable].
func (p Kine) File() string { return string(p) }

// BecomeCopy implements [Movable].
func (p Kine) BecomeCopy(ctx context.Context, path string, n revlog.Notes) error {
	return kine.BecomeCopy(ctx, string(p), path, n)
}

// File implements [Movable].
func (d Etcd) File() string { return etcd.Database(d.Dir) }

// BecomeCopy implements [Movable].
func (d Etcd) BecomeCopy(ctx context.Context, path string, n revlog.Notes) error {
	return etcd.BecomeCopy(ctx, d.Dir, path, n)
}

// FindDamage implements [Movable].
func (d Etcd) FindDamage(ctx context.Context, _ bool) error { return etcd.FindDamage(ctx, d.Dir) }

// Aside implements [Movable].
func (d Etcd) Aside(_ context.Context, term uint64) (string, error) { return etcd.Aside(d.Dir, term) }

// errNotReused means that this host's former datastore stays in place, and does not become the replica.
var errNotReused = errors.New("it stays where it is")

// notReused wraps the reason why the former datastore does not become the replica in errNotReused.
func notReused(why error) error { return fmt.Errorf("%w: %w", errNotReused, why) }

// reuseFormerDatastore turns the datastore with which this host was the master into its replica, if that is possible,
// so that it need not fetch all rows. If it is not possible, the reason is logged once and the result is nil. The
// replica is open before and after the call. An error ends this attempt to follow the master.
func (f *Follower) reuseFormerDatastore(ctx context.Context) error {
	former := f.cfg.FormerDatastore
	if former == nil {
		return nil
	}
	// There is nothing to gain if this host did not hand its term over in order, or if its replica is already newer.
	if term := former.Handover().Term; term == 0 || f.copy.Notes().Term > term {
		return nil
	}
	if _, err := os.Stat(former.Own.File()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	err := f.tryReuse(ctx, former)
	if errors.Is(err, errNotReused) && ctx.Err() == nil {
		if former.loggedReason != err.Error() {
			former.loggedReason = err.Error()
			f.cfg.Log.Info("this host's own datastore does not become its replica", "datastore", former.Own.String(), "why", err)
		}
		return nil
	}
	return err
}

// tryReuse waits until a successor has served, checks that the new master's history continues this host's former
// datastore, and moves that datastore into the replica's place. The error is errNotReused if the follower should go on
// with its present replica.
func (f *Follower) tryReuse(ctx context.Context, former *FormerDatastore) error {
	if damage := former.findDamage(ctx, f.cfg.Log); damage != nil {
		return f.setDamagedAside(ctx, former, damage)
	}
	if !onSameMount(filepath.Dir(former.Own.File()), f.cfg.Dir) {
		return notReused(fmt.Errorf("%s is on another file system", f.cfg.Dir))
	}
	term, err := f.awaitSuccessor(ctx, former)
	if err != nil {
		return err
	}
	forks, err := f.checkMasterContinues(ctx, former.Own, term)
	if err != nil {
		return err
	}
	// From here on a new term must not interrupt the work, because the follower needs an open replica afterwards.
	ctx = context.WithoutCancel(ctx)
	// The present replica has lost writes if it ends among revisions that a later master has skipped.
	hasLostWrites := slices.ContainsFunc(forks, func(fork revlog.Fork) bool { return fork.Contains(f.copy.Revision()) })
	if err := f.copy.Close(ctx); err != nil {
		return err
	}
	if hasLostWrites { // the old replica may be the only trace of these writes
		_, err = f.cfg.Copies.Aside(ctx, f.CopyPath(), f.cfg.Term())
	}
	if err == nil {
		// The Source may still have the datastore open, and must close it for the move.
		former.Source.Pause()
		// The jumps of later terms are stored when the stream begins.
		forks = slices.DeleteFunc(forks, func(fork revlog.Fork) bool { return fork.Term > term })
		err = former.Own.BecomeCopy(ctx, f.CopyPath(), revlog.Notes{Cluster: f.cfg.Cluster, Term: term, Complete: true, Forks: forks})
		former.Source.Resume()
	}
	if err == nil { // the datastore may have belonged to another user
		err = durable.GiveTo(f.CopyPath(), os.Geteuid(), os.Getegid())
	}
	if openErr := f.openCopy(ctx); openErr != nil {
		return errors.Join(err, openErr)
	}
	if err != nil {
		return notReused(err)
	}
	f.cfg.Log.Info("this host's own datastore has become its replica", "term", term, "revision", f.copy.Revision())
	return nil
}

// onSameMount reports whether a file can be renamed from one directory to the other. Comparing devices is not enough,
// because two mounts may share one. So it renames a file that does not exist: Linux compares the mounts before it looks
// for the file, and nothing is written.
func onSameMount(from, to string) bool {
	const missing = "relevo.no-such-file"
	return !errors.Is(syscall.Rename(filepath.Join(from, missing), filepath.Join(to, missing)), syscall.EXDEV)
}

// awaitSuccessor waits until a master has served a later term, and returns the term of this host's former datastore.
// The error is errNotReused if that term was not given back, or if the wait times out.
func (f *Follower) awaitSuccessor(ctx context.Context, former *FormerDatastore) (term uint64, err error) {
	timeout := time.NewTimer(former.SuccessorTimeout)
	defer timeout.Stop()
	for {
		changed := f.cfg.Changed()
		switch handover := former.Handover(); {
		case handover.Term == 0:
			return 0, notReused(errors.New("its term was not given back"))
		case handover.Succeeded:
			return handover.Term, nil
		}
		f.tracker.update(func(t *tracker) {
			t.streamErr = "its own datastore becomes the replica as soon as the next master serves"
		})
		select {
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-timeout.C:
			return 0, notReused(fmt.Errorf("no other master has served within %v", former.SuccessorTimeout))
		case <-changed:
		}
	}
}

// checkMasterContinues checks that the master's history continues exactly where own ends. own is the datastore that
// this host served in term. It returns the master's forks: the places at which promotions and power cuts made its
// revisions jump ahead. The error is errNotReused unless the request to the master has failed. The stream later
// compares the remaining rows, as for any replica.
func (f *Follower) checkMasterContinues(ctx context.Context, own Datastore, term uint64) ([]revlog.Fork, error) {
	reader, err := own.Open(ctx)
	if err != nil {
		return nil, notReused(err)
	}
	defer reader.Close()
	marks, err := reader.Marks(ctx)
	if err != nil {
		return nil, notReused(err)
	}
	// If the master does not answer, the whole attempt is repeated, because it would not send a stream either.
	requestCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	query := f.commonParams()
	query.Set("after", strconv.FormatInt(marks.Head, 10))
	resp, err := f.request(requestCtx, pathRows, query)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	// Only the stream's first frame, the header, is needed. Give up if it does not come in time.
	defer time.AfterFunc(f.cfg.stallAfter, cancel).Stop()
	fr, err := readFrame(resp.Body)
	if err != nil {
		return nil, notReused(fmt.Errorf("read the master's header: %w", err))
	}
	header := &fr.header
	switch {
	case fr.kind != kindHeader || header.version != streamVersion || header.cluster != f.cfg.Cluster || fr.term < f.cfg.Term():
		return nil, notReused(errors.New("the master's stream does not begin with a header of this version, cluster and term"))
	case !slices.ContainsFunc(header.forks, func(fork revlog.Fork) bool { return fork.Term > term && fork.From == marks.Head }):
		return nil, notReused(fmt.Errorf("it ends at revision %d, and no later master began with that", marks.Head))
	}
	// The header has the checksum of the master's newest row up to marks.Head (the anchor). own must have the same row.
	anchor, found, err := reader.Anchor(ctx, header.anchor.ID)
	if err != nil {
		return nil, notReused(err)
	}
	if !header.hasAnchor || !found || anchor != header.anchor {
		return nil, notReused(fmt.Errorf("the master's newest row up to revision %d is not in it", marks.Head))
	}
	return header.forks, nil
}
