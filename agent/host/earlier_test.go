package host

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// afterEarlierCluster returns a new member whose datastore was served in a term of another cluster. The first master
// of that cluster has no cluster ID in its datastore.
func afterEarlierCluster(t *testing.T, cluster string, term uint64) (*Dataset, *takeover.Takeover) {
	t.Helper()
	d, ctx := newDataset(t), t.Context()
	if err := os.MkdirAll(filepath.Dir(d.Path), 0o700); err != nil {
		t.Fatal(err)
	}
	w := kinetest.New(t, d.Path, false)
	w.Put("/registry/earlier", "earlier")
	if err := w.DB.Close(); err != nil {
		t.Fatal(err)
	}
	notes := revlog.Notes{Bumped: term, Forks: []revlog.Fork{{Term: term, Gap: 1}}}
	if cluster != "" {
		notes.Cluster, notes.Complete, notes.Installed = cluster, true, term
	}
	c, err := kine.OpenCopy(ctx, d.Path)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(c.SetNotes(ctx, notes), c.Commit(ctx), c.Close(ctx)); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	j, err := takeover.OpenJournal(filepath.Join(t.TempDir(), "journal"), log)
	if err != nil {
		t.Fatal(err)
	}
	return d, takeover.New(takeover.Config{ControlPlane: fakePlane{}, Data: d, API: fakePlane{}, StartTimeout: time.Minute, Journal: j, Log: log})
}

// TestEarlierClusterAdopted: the revisions of an adopted datastore jump exactly once, after a power cut in term 1
// and for term 2, whatever terms it has seen before.
func TestEarlierClusterAdopted(t *testing.T) {
	for _, cluster := range []string{"earlier", ""} {
		for _, earlier := range []uint64{2, 1001} {
			for term, gap := range map[uint64]uint64{1: kine.Gap / 10, 2: kine.Gap} {
				t.Run(fmt.Sprintf("%q/%d/%d", cluster, earlier, term), func(t *testing.T) {
					d, promoter := afterEarlierCluster(t, cluster, earlier)
					ctx := t.Context()
					if _, err := promoter.Promote(ctx, 1, true); err != nil {
						t.Fatal(err)
					}
					d.bootRecord.boot = func() (string, error) { return "next boot", nil }
					if _, err := promoter.Promote(ctx, term, true); err != nil {
						t.Fatal(err)
					}
					if err := d.Bump(ctx, term, 1); err != nil { // as after a crash before the journal is written
						t.Fatal(err)
					}
					if revision, err := d.OwnRevision(ctx); err != nil || revision/gap != 1 {
						t.Errorf("revision %d, %v; want one jump of %d", revision, err, gap)
					}
				})
			}
		}
	}
}

// TestEarlierClusterReplaced: a standby serves its replica, although an earlier cluster has installed a datastore in a
// term of the same number. That datastore is kept, beside those of higher terms.
func TestEarlierClusterReplaced(t *testing.T) {
	d, promoter := afterEarlierCluster(t, "earlier", 2)
	for _, term := range []uint64{1001, 1002} {
		if err := os.WriteFile(kept.Name(d.Path, term, 1), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := promoter.Promote(t.Context(), 2, false); err != nil {
		t.Fatal(err)
	}
	if got := kinetest.Dump(t, d.Path); !strings.Contains(got, "/registry/ours") {
		t.Errorf("served is\n%s", got)
	}
	if asides, err := kine.Asides(d.Path); err != nil || len(asides) != 3 {
		t.Errorf("kept are %q, %v", asides, err)
	}
}

// TestForgetTerms: a cluster that is restored from a backup has the ID of the earlier one. The datastore that this
// host served then must not count as the newest.
func TestForgetTerms(t *testing.T) {
	d, promoter := afterEarlierCluster(t, "home", 1001)
	if err := d.ForgetTerms(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := promoter.Promote(t.Context(), 1001, false); err != nil {
		t.Fatal(err)
	}
	if got := kinetest.Dump(t, d.Path); !strings.Contains(got, "/registry/ours") {
		t.Errorf("served is\n%s", got)
	}
}
