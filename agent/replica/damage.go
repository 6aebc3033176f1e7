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

// IsDamaged reports whether an error means that a database on this host is damaged, and not merely busy or unreachable.
func IsDamaged(err error) bool { return kine.IsCorrupt(err) || etcd.IsUnusable(err) }

// ErrMasterDamaged means that the replica differs from the master's datastore because the latter is damaged.
var ErrMasterDamaged = errors.New("the master's datastore is damaged")

// damageRememberedFor is how long a Source remembers that a read has failed because of damage. It gives the master time
// to check its datastore.
const damageRememberedFor = 30 * time.Second

// Damage describes a series of reads that have failed because the datastore is damaged.
type Damage struct {
	Since, Last time.Time
	Err         error
}

// RecentDamage returns the damage that reads for standbys have run into within the last damageRememberedFor, or nil.
func (s *Source) RecentDamage() *Damage {
	if damage := s.recentDamage.Load(); damage != nil && time.Since(damage.Last) < damageRememberedFor {
		return damage
	}
	return nil
}

// SetDamaged records whether a check of the datastore has found damage.
func (s *Source) SetDamaged(damaged bool) { s.damaged.Store(damaged) }

// sendsOnlyNewRows reports whether the datastore is known or suspected to be damaged, in which case standbys get only
// the new rows. A standby is about to take over, and nothing read from a damaged datastore may make it delete rows.
func (s *Source) sendsOnlyNewRows() bool { return s.damaged.Load() || s.RecentDamage() != nil }

// noteDamage reports whether the error of a read means that the datastore is damaged. If so, it also records the error
// for RecentDamage.
func (s *Source) noteDamage(err error) bool {
	if !IsDamaged(err) {
		return false
	}
	damage := &Damage{Since: time.Now(), Last: time.Now(), Err: err}
	if earlier := s.RecentDamage(); earlier != nil {
		damage.Since = earlier.Since
	}
	s.recentDamage.Store(damage)
	return true
}

// continuesWithoutGap reports whether rows follow the last row that was sent to the standby with no revision missing.
// Revisions that a promotion or a power cut made the datastore skip (st.forks) do not count as missing. If none is
// missing, no compaction can have removed a row between them.
func (st *stream) continuesWithoutGap(rows []revlog.Row) bool {
	last := st.sentUpTo
	for i := range rows {
		id := rows[i].ID
		jumpsHere := func(fork revlog.Fork) bool { return fork.From == last && fork.Gap == id }
		if id != last+1 && !slices.ContainsFunc(st.forks, jumpsHere) {
			return false
		}
		last = id
	}
	return true
}

// listSurvivors lists the rows in (after, upTo] that the compaction up to compact has left (the survivors), and reports
// whether the list reaches upTo. If kine's table is damaged, it falls back to ids without checksums for a standby that
// has missed the compaction, because that standby cannot become consistent without the list.
func (st *stream) listSurvivors(ctx context.Context, after, upTo, compact int64) ([]revlog.Survivor, bool, error) {
	list, done, err := st.reader.Survivors(ctx, after, upTo, compact, maxSurvivors)
	if reader, isKine := st.reader.(*kine.Reader); isKine && st.src.noteDamage(err) && st.needsSurvivors {
		return reader.SurvivorIDs(ctx, after, upTo, compact, maxSurvivors)
	}
	return list, done, err
}

// checkRowValues returns an error if a row's value is damaged, so that the master does not send that row to a standby.
func checkRowValues(rows []revlog.Row) error {
	for i := range rows {
		if err := rows[i].CheckValues(); err != nil && !offZeros { // offZeros is true only in tests
			return err
		}
	}
	return nil
}

// checkMasterRow examines a revision at which the replica and the master differ. It returns ErrMasterDamaged if the
// master's row has zeroed sectors that the replica's row lacks. Rows never change, so the replica then has the last
// intact version, which copying again would destroy.
func (f *Follower) checkMasterRow(ctx context.Context, r Reader, diff revlog.Difference) error {
	if diff.Where != revlog.Differs || offZeros { // offZeros is true only in tests
		return nil
	}
	replicaBatch, err := r.Batch(ctx, diff.Revision-1)
	if err != nil {
		return err
	}
	masterRows, err := f.fetchRows(ctx, diff.Revision-1)
	if err != nil {
		return fmt.Errorf("fetch revision %d, which differs: %w", diff.Revision, err)
	}
	for _, masterRow := range masterRows {
		i := slices.IndexFunc(replicaBatch.Rows, func(r revlog.Row) bool { return r.ID == masterRow.ID && r.Name == masterRow.Name })
		if i >= 0 && masterRow.ZeroSectors() > replicaBatch.Rows[i].ZeroSectors() {
			return fmt.Errorf("%w: revision %d of %s reads as zeros in part", ErrMasterDamaged, masterRow.ID, masterRow.Name)
		}
	}
	return nil
}

// fetchRows returns the master's first batch of rows after a revision.
func (f *Follower) fetchRows(ctx context.Context, after int64) ([]revlog.Row, error) {
	query := f.commonParams()
	query.Set("after", strconv.FormatInt(after, 10))
	resp, err := f.request(ctx, pathRows, query)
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

// formerCheckLimit bounds the check of a former master's datastore, which runs while the successor starts.
const formerCheckLimit = 15 * time.Second

// findDamage returns the damage in the datastore with which this host was the master, or nil if none was found. It
// reads the datastore only once for each term, and remembers the result.
func (h *FormerDatastore) findDamage(ctx context.Context, log *slog.Logger) error {
	if term := h.Handover().Term; term != h.checkedTerm {
		limited, cancel := context.WithTimeout(ctx, formerCheckLimit)
		defer cancel()
		h.damageCheckErr = h.Own.FindDamage(limited, true)
		// A check that the caller has cancelled is repeated. One that merely ran out of time is not.
		if ctx.Err() == nil {
			h.checkedTerm = term
			if h.damageCheckErr != nil && limited.Err() != nil {
				log.Warn("the check of this host's former datastore did not finish; it is checked again if it becomes the replica", "limit", formerCheckLimit)
			}
		}
	}
	if IsDamaged(h.damageCheckErr) {
		return h.damageCheckErr
	}
	return nil
}

// setDamagedAside moves this host's damaged former datastore out of the way. It first waits until a successor has
// served, because until then the cluster may have to fall back on that datastore.
func (f *Follower) setDamagedAside(ctx context.Context, former *FormerDatastore, damage error) error {
	if _, err := f.awaitSuccessor(ctx, former); err != nil {
		return err
	}
	// The Source may still have the datastore open, and must close it for the move.
	former.Source.Pause()
	defer former.Source.Resume()
	path, err := former.Own.Aside(ctx, f.cfg.Term())
	if err != nil {
		return notReused(errors.Join(damage, err))
	}
	f.cfg.Log.Error("this host's own datastore is damaged, and was set aside", "kept", path, "err", damage)
	return nil
}
