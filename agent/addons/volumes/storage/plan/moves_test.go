package plan

import (
	"cmp"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestMoveKinds(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, tt := range map[string]struct {
		work Work
		want api.MoveKind
		old  api.MoveKind // as read from a record without kinds, if that differs
	}{
		"move":        {work: Work{Verb: api.VerbAppMove}, want: api.MovePlanned},
		"automatic":   {work: Work{Verb: api.VerbLost, LastHeard: now}, want: api.MoveFailover},
		"lost":        {work: Work{Verb: api.VerbLost}, want: api.MoveLost},
		"failed disk": {work: Work{Verb: api.VerbLost, LastHeard: now, Ordered: true}, want: api.MoveLost},
		"copy":        {work: Work{Verb: api.VerbAppRestore}, want: api.MoveRestore},
		"aside":       {work: Work{Verb: api.VerbAppRestore, Source: Source{Aside: "aside-1"}}, want: api.MoveAside},
		"backup":      {Work{Verb: api.VerbAppRestore, Backup: &api.AppBackup{}}, api.MoveBackup, api.MoveRestore},
		"return":      {Work{Verb: api.VerbAppMove, Returns: true}, api.MoveReturn, api.MovePlanned},
	} {
		tt.work.Target = Place{Host: "n2"}
		r := Record{Primary: Place{Host: "n3"}, Copy: &Copy{}, Work: &tt.work}
		r.Copy.At = now.Add(-time.Minute)
		r.switchPrimary(now)
		if back := r.CameBack(); r.Moves[0].Kind != tt.want || (back != nil && back.Kind != tt.want) {
			t.Errorf("%s: %+v, %+v", name, r.Moves, back)
		}
		r.Moves[0].Kind = ""
		old := cmp.Or(tt.old, tt.want)
		if back := r.CameBack(); r.Moves[0].WithKind().Kind != old || (back != nil && back.Kind != old) {
			t.Errorf("%s, of an older release: %+v, %+v", name, r.Moves[0].WithKind(), back)
		}
	}
}
