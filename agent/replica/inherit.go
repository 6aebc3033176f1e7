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

// After a planned change the old master has all that the new one began with. So its datastore becomes its copy,
// and it fetches only what was written since. In any other case the datastore stays where it is, for
// `relevo diff-lost`, and the copy is made as on any standby.

// Heritage describes the datastore with which this host was the master.
type Heritage struct {
	Own    Movable
	Source *Source // has Own open for a moment after the term
	// Handover is asked again whenever FollowerConfig.Changed tells of a change.
	Handover func() Handover
	// Patience limits the wait for a successor to serve. After it the follower fetches everything.
	Patience time.Duration

	logged      string // why it stays: the follower may try every few seconds, for days
	checkedTerm uint64
	checked     error // see damage
}

// Handover tells what the voters know about the end of this host's mastership.
type Handover struct {
	// Term is that of the own datastore; 0 = there is none, or the term has ended without being given back.
	Term uint64
	// Succeeded means that a master has served a later term. Until then the datastore has to stay: if the
	// successor's promotion fails, this host goes on with it.
	Succeeded bool
}

// Movable is a datastore that can become a copy.
type Movable interface {
	Datastore
	// File returns the path of its database.
	File() string
	// BecomeCopy moves it to path, in the place of a copy that is closed, and gives it these notes. Its program
	// must not run. Wherever this fails or is cut off, all of the data is at one of the two places.
	BecomeCopy(ctx context.Context, path string, n revlog.Notes) error
	// FindDamage reads all of it; see [IsDamaged] for the error. full takes longer, and finds more.
	FindDamage(ctx context.Context, full bool) error
	// Aside moves it out of the way, and returns where it is now.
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

// errStays means that the own datastore does not become the copy.
var errStays = errors.New("it stays where it is")

func stays(why error) error { return fmt.Errorf("%w: %w", errStays, why) }

// inherit makes the own datastore the copy, if it can be. The copy is open before and after. An error ends this
// attempt to follow.
func (f *Follower) inherit(ctx context.Context) error {
	h := f.cfg.Heritage
	if h == nil {
		return nil
	}
	if term := h.Handover().Term; term == 0 || f.copy.Notes().Term > term {
		return nil
	}
	if _, err := os.Stat(h.Own.File()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	err := f.tryInherit(ctx, h)
	if errors.Is(err, errStays) && ctx.Err() == nil {
		if h.logged != err.Error() {
			h.logged = err.Error()
			f.cfg.Log.Info("this host's own datastore does not become its replica", "datastore", h.Own.String(), "why", err)
		}
		return nil
	}
	return err
}

func (f *Follower) tryInherit(ctx context.Context, h *Heritage) error {
	if damage := h.damage(ctx, f.cfg.Log); damage != nil {
		return f.discardHeritage(ctx, h, damage)
	}
	if !oneMount(filepath.Dir(h.Own.File()), f.cfg.Dir) {
		return stays(fmt.Errorf("%s is on another file system", f.cfg.Dir))
	}
	term, err := f.awaitSuccessor(ctx, h)
	if err != nil {
		return err
	}
	forks, err := f.checkHeritage(ctx, h.Own, term)
	if err != nil {
		return err
	}
	// From here on the end of the term interrupts nothing: the follower needs an open copy.
	ctx = context.WithoutCancel(ctx)
	hasLost := slices.ContainsFunc(forks, func(k revlog.Fork) bool { return k.Contains(f.copy.Revision()) })
	if err := f.copy.Close(ctx); err != nil {
		return err
	}
	if hasLost { // it may be the only trace of these writes
		_, err = f.cfg.Copies.Aside(ctx, f.CopyPath(), f.cfg.Term())
	}
	if err == nil {
		h.Source.Pause()
		// The later jumps are noted when the stream begins.
		forks = slices.DeleteFunc(forks, func(k revlog.Fork) bool { return k.Term > term })
		err = h.Own.BecomeCopy(ctx, f.CopyPath(), revlog.Notes{Cluster: f.cfg.Cluster, Term: term, Complete: true, Forks: forks})
		h.Source.Resume()
	}
	if err == nil { // the datastore may have been another user's
		err = durable.GiveTo(f.CopyPath(), os.Geteuid(), os.Getegid())
	}
	if openErr := f.openCopy(ctx); openErr != nil {
		return errors.Join(err, openErr)
	}
	if err != nil {
		return stays(err)
	}
	f.cfg.Log.Info("this host's own datastore has become its replica", "term", term, "revision", f.copy.Revision())
	return nil
}

// oneMount reports whether a file can be renamed from one directory to the other. Their devices do not tell: two
// mounts may have the same. Linux compares the mounts before it looks for the file, so nothing is written.
func oneMount(from, to string) bool {
	const none = "relevo.no-such-file"
	return !errors.Is(syscall.Rename(filepath.Join(from, none), filepath.Join(to, none)), syscall.EXDEV)
}

// awaitSuccessor waits until a later master has served, and returns the term of the own datastore.
func (f *Follower) awaitSuccessor(ctx context.Context, h *Heritage) (term uint64, err error) {
	patience := time.NewTimer(h.Patience)
	defer patience.Stop()
	for {
		changed := f.cfg.Changed()
		switch o := h.Handover(); {
		case o.Term == 0:
			return 0, stays(errors.New("its term was not given back"))
		case o.Succeeded:
			return o.Term, nil
		}
		f.tracker.update(func(t *tracker) {
			t.streamErr = "its own datastore becomes the replica as soon as the next master serves"
		})
		select {
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-patience.C:
			return 0, stays(fmt.Errorf("no other master has served within %v", h.Patience))
		case <-changed:
		}
	}
}

// checkHeritage checks that the master's history goes on exactly where the own datastore of a term ends, and returns
// the jumps in that history. The stream then compares all that is left of the rows, as with any copy.
func (f *Follower) checkHeritage(ctx context.Context, own Datastore, term uint64) ([]revlog.Fork, error) {
	r, err := own.Open(ctx)
	if err != nil {
		return nil, stays(err)
	}
	defer r.Close()
	m, err := r.Marks(ctx)
	if err != nil {
		return nil, stays(err)
	}
	// A master that does not answer is asked again, since it would not send a stream either.
	ask, cancel := context.WithCancel(ctx)
	defer cancel()
	q := f.query()
	q.Set("after", strconv.FormatInt(m.Head, 10))
	resp, err := f.request(ask, pathRows, q)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	defer time.AfterFunc(f.cfg.stallAfter, cancel).Stop()
	fr, err := readFrame(resp.Body)
	if err != nil {
		return nil, stays(fmt.Errorf("read the master's header: %w", err))
	}
	h := &fr.header
	switch {
	case fr.kind != kindHeader || h.version != version || h.cluster != f.cfg.Cluster || fr.term < f.cfg.Term():
		return nil, stays(errors.New("the master's stream does not begin with a header of this version, cluster and term"))
	case !slices.ContainsFunc(h.forks, func(k revlog.Fork) bool { return k.Term > term && k.From == m.Head }):
		return nil, stays(fmt.Errorf("it ends at revision %d, and no later master began with that", m.Head))
	}
	a, ok, err := r.Anchor(ctx, h.anchor.ID)
	if err != nil {
		return nil, stays(err)
	}
	if !h.hasAnchor || !ok || a != h.anchor {
		return nil, stays(fmt.Errorf("the master's newest row up to revision %d is not in it", m.Head))
	}
	return h.forks, nil
}
