package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// IsDamaged reports whether an error means that a database on this host is damaged, and not merely busy or out of reach.
func IsDamaged(err error) bool { return kine.IsCorrupt(err) || etcd.Unusable(err) }

// ErrMasterDamaged means that the replica is right where it differs from the master's datastore.
var ErrMasterDamaged = errors.New("the master's datastore is damaged")

// damageLasts is how long a Source remembers damage. It gives the master the time to check its datastore.
const damageLasts = 30 * time.Second

// Damage describes a series of reads that have met damage.
type Damage struct {
	Since, Last time.Time
	Err         error
}

// MetDamage returns what the reads for standbys have met a moment ago; nil = no damage.
func (s *Source) MetDamage() *Damage {
	if d := s.metDamage.Load(); d != nil && time.Since(d.Last) < damageLasts {
		return d
	}
	return nil
}

// SetDamaged tells whether a check has found the datastore damaged.
func (s *Source) SetDamaged(damaged bool) { s.damaged.Store(damaged) }

// onlyAppends reports whether standbys get just the new rows. They are about to take over, and nothing that is read
// from a damaged datastore may have them drop what they have.
func (s *Source) onlyAppends() bool { return s.damaged.Load() || s.MetDamage() != nil }

// noteDamage reports whether the error of a read means damage, and keeps that for MetDamage.
func (s *Source) noteDamage(err error) bool {
	if !IsDamaged(err) {
		return false
	}
	d := &Damage{Since: time.Now(), Last: time.Now(), Err: err}
	if before := s.MetDamage(); before != nil {
		d.Since = before.Since
	}
	s.metDamage.Store(d)
	return true
}

// continues reports whether rows follow the standby's last one with no revision missing, so that no compaction can
// have removed any.
func (st *stream) continues(rows []revlog.Row) bool {
	last := st.pos
	for i := range rows {
		id := rows[i].ID
		if id != last+1 && !slices.ContainsFunc(st.forks, func(k revlog.Fork) bool { return k.From == last && k.Gap == id }) {
			return false
		}
		last = id
	}
	return true
}

// survivors lists them. A standby that has missed a compaction cannot do without, so it gets the bare ids of a damaged table.
func (st *stream) survivors(ctx context.Context, after, upTo, compact int64) ([]revlog.Survivor, bool, error) {
	list, done, err := st.r.Survivors(ctx, after, upTo, compact, maxSurvivors)
	if r, ok := st.r.(*kine.Reader); ok && st.src.noteDamage(err) && st.torn {
		return r.SurvivorIDs(ctx, after, upTo, compact, maxSurvivors)
	}
	return list, done, err
}

// checkRows keeps damaged rows out of a stream.
func checkRows(rows []revlog.Row) error {
	for i := range rows {
		if err := rows[i].CheckValues(); err != nil && !offZeros {
			return err
		}
	}
	return nil
}

// blameMaster returns ErrMasterDamaged if the master's version of a row has zeros that the replica's has not. Rows
// never change, so copying again would replace the last sound version.
func (f *Follower) blameMaster(ctx context.Context, r Reader, d revlog.Difference) error {
	if d.Where != revlog.Both || offZeros {
		return nil
	}
	here, err := r.Batch(ctx, d.Revision-1)
	if err != nil {
		return err
	}
	there, err := f.fetchRows(ctx, d.Revision-1)
	if err != nil {
		return fmt.Errorf("fetch revision %d, which differs: %w", d.Revision, err)
	}
	for _, theirs := range there {
		i := slices.IndexFunc(here.Rows, func(r revlog.Row) bool { return r.ID == theirs.ID && r.Name == theirs.Name })
		if i >= 0 && theirs.ZeroSectors() > here.Rows[i].ZeroSectors() {
			return fmt.Errorf("%w: revision %d of %s reads as zeros in part", ErrMasterDamaged, theirs.ID, theirs.Name)
		}
	}
	return nil
}

// fetchRows returns the master's first batch of rows after a revision.
func (f *Follower) fetchRows(ctx context.Context, after int64) ([]revlog.Row, error) {
	q := f.query()
	q.Set("after", strconv.FormatInt(after, 10))
	resp, err := f.request(ctx, pathRows, q)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	fr, err := readFrame(resp.Body)
	if err == nil && fr.kind == kindHeader {
		fr, err = readFrame(resp.Body)
	}
	if err != nil {
		return nil, err
	}
	if fr.kind == kindError {
		return nil, fmt.Errorf("the master ended the stream: %s", fr.err)
	}
	return fr.rows, nil
}

// heritageCheckLimit bounds the check of an old master's datastore, which runs while its successor starts.
const heritageCheckLimit = 15 * time.Second

// damage returns what is wrong with the own datastore; nil = nothing was found. It reads it once for each term.
func (h *Heritage) damage(ctx context.Context, log *slog.Logger) error {
	if term := h.Handover().Term; term != h.checkedTerm {
		limited, cancel := context.WithTimeout(ctx, heritageCheckLimit)
		defer cancel()
		h.checked = h.Own.FindDamage(limited, true)
		if ctx.Err() == nil {
			h.checkedTerm = term
			if h.checked != nil && limited.Err() != nil {
				log.Warn("the check of this host's former datastore did not finish; it is checked again if it becomes the replica", "limit", heritageCheckLimit)
			}
		}
	}
	if IsDamaged(h.checked) {
		return h.checked
	}
	return nil
}

// discardHeritage sets the damaged datastore aside, once it is no longer the fallback.
func (f *Follower) discardHeritage(ctx context.Context, h *Heritage, damage error) error {
	if _, err := f.awaitSuccessor(ctx, h); err != nil {
		return err
	}
	h.Source.Pause()
	defer h.Source.Resume()
	path, err := h.Own.Aside(ctx, f.cfg.Term())
	if err != nil {
		return stays(errors.Join(damage, err))
	}
	f.cfg.Log.Error("this host's own datastore is damaged, and was set aside", "kept", path, "err", damage)
	return nil
}
