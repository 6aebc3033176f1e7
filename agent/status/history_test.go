package status

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
)

// TestChangeClaimsOnlyWhatIsNoted has the notes that are missing or say less. TestActivity has those of real agents.
func TestChangeClaimsOnlyWhatIsNoted(t *testing.T) {
	const heard, promoted = "n1: renewed 8s ago", "n2 promoted in 4s: units 4s"
	at, whole := time.Date(2026, 1, 1, 14, 2, 8, 0, time.UTC), lease.LosslessNote("n2")
	for name, tt := range map[string]struct {
		released                 bool
		notes                    []string
		failed, served, lossless bool
	}{
		"all":                    {false, []string{heard, whole, promoted}, true, true, true},
		"no confirmer":           {false, []string{heard, "the last writes may be lost, since no standby confirms them", promoted}, true, true, false},
		"a promotion that fails": {false, []string{heard, whole, "n2: its units do not start"}, true, false, false},
		"a new arbiter":          {false, []string{"n1: no renewal since this arbiter began to wait, 8s ago", whole, promoted}, false, true, true},
		"given back":             {true, []string{heard, whole, promoted}, false, true, true},
		"nonsense":               {false, []string{"n1: renewed ", "n2 promoted in no time", whole}, false, false, false},
	} {
		c := changeOf(quorum.Change{Holder: "n2", Previous: "n1", At: at, Released: tt.released, Notes: tt.notes})
		is := func(got time.Time, known bool, after time.Duration) bool {
			return known && got.Equal(at.Add(after)) || !known && got.IsZero()
		}
		if !is(c.FailedAt, tt.failed, -8*time.Second) || !is(c.ServedAt, tt.served, 4*time.Second) || c.Lossless != tt.lossless {
			t.Errorf("%s: %+v", name, c)
		}
	}
}

// TestPoweroffProof: the comparison counts only for that standby, at that revision, and until the master runs again.
func TestPoweroffProof(t *testing.T) {
	equal := quorum.EqualReplicasNote(102, []string{"n2", "n3"})
	for name, tt := range map[string]struct {
		before   []string
		standby  string
		lossless bool
	}{
		"equal":              {[]string{"n1 promoted in 1s", equal}, "n2: ready, revision 102, lag 0s", true},
		"the master resumed": {[]string{equal, "n1 resumed its term in 1s"}, "n2: ready, revision 102, lag 0s", false},
		"another revision":   {[]string{equal}, "n2: ready, revision 1020, lag 0s", false},
		"another standby":    {[]string{quorum.EqualReplicasNote(102, []string{"n22"})}, "n2: ready, revision 102, lag 0s", false},
	} {
		h := quorum.Change{Term: 2, Holder: "n2", Previous: "n1", Notes: []string{tt.standby, "the last writes may be lost, since no standby confirms them", "n2 promoted in 2s"}}
		if c := changeOf(h.WithPoweroffProof(quorum.Change{Term: 1, Notes: tt.before})); c.Lossless != tt.lossless {
			t.Errorf("%s: %+v", name, c)
		}
	}
}
