package plan

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// maxMoves keeps a record small: it travels to the hosts in requests of limited size.
const maxMoves = 4

// noteMove adds to the history that the work makes its target the primary. copied is the time of the data there.
func (r *Record) noteMove(now, copied time.Time) {
	work := r.Work
	move := api.Move{At: now, From: r.Primary.Host, To: work.Target.Host, Verb: work.Verb}
	if !work.Ordered {
		move.LastHeard = work.LastHeard
	}
	if work.Verb != api.VerbAppMove && work.Aside == "" {
		move.Copied = copied
	}
	switch { // The move's other fields do not tell these kinds.
	case work.Returns:
		move.Kind = api.MoveReturn
	case work.Backup != nil:
		move.Kind = api.MoveBackup
	case work.Verb == api.VerbAppRestore && !(RestorePoint{Aside: work.Aside}).WasSetAside():
		move.Kind = api.MoveRestore
	}
	if move.From != move.To {
		r.Moves = append([]api.Move{move.WithKind()}, r.Moves[:min(len(r.Moves), maxMoves-1)]...)
	}
}

// CameBack returns LastRecovery with the kind of its move, or nil.
func (r *Record) CameBack() *api.AppReturn {
	if r.LastRecovery == nil {
		return nil
	}
	recovery := *r.LastRecovery
	if len(r.Moves) > 0 && r.Moves[0].At.Equal(recovery.At) {
		recovery.Kind = r.Moves[0].WithKind().Kind
	}
	return &recovery
}

// Recovers reports whether the work, which may be nil, is about to replace the primary by a copy.
func (w *Work) Recovers() bool { return w != nil && w.Verb != api.VerbAppMove && w.switchPending() }

// WasDeclaredOff reports whether the data is still on a primary that was declared off.
func (r *Record) WasDeclaredOff() bool {
	return r.DeclaredOff == r.Primary.Host || (r.Work.Recovers() && r.Work.PrimaryWasOff)
}

// Leaves reports whether the work, which may be nil, is about to move the data to another host without loss.
func (w *Work) Leaves() bool { return w != nil && w.Verb == api.VerbAppMove && w.switchPending() }

// LostWritesHost returns a former primary that may have writes which the data lacks, and on which the owner has not
// decided. It returns "" if there is none.
func (r *Record) LostWritesHost() string {
	if i := slices.IndexFunc(r.Stale, func(s StaleData) bool { return s.HasLostWrites }); i >= 0 {
		return r.Stale[i].Place.Host
	}
	if n := len(r.Asides); n > 0 {
		return r.Asides[n-1].Host
	}
	return ""
}
