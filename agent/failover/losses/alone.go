package losses

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

func (l *Ledger) alonePath() string { return filepath.Join(l.cluster.Config.DataDir, "alone") }

// NoteAlone records that the master of a pair goes on without its standby in a term; 0 = no longer. If the assumption of the
// tiebreaker is wrong, the standby takes over all the same, and its history knows nothing of the writes from here on.
func (l *Ledger) NoteAlone(term uint64) {
	var err error
	if term == 0 {
		err = os.RemoveAll(l.alonePath())
	} else {
		err = durable.Replace(l.alonePath(), []byte(strconv.FormatUint(term, 10)+"\n"), 0o600)
	}
	if err != nil {
		l.cluster.WarnOnce("this host cannot record whether it goes on alone", err)
	}
}

// aloneTerm returns the term of [Ledger.NoteAlone].
func (l *Ledger) aloneTerm() uint64 {
	text, _ := durable.ReadBounded(l.alonePath(), 1<<10) // the file is usually absent
	term, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return term
}
