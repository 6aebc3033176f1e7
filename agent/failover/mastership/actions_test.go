package mastership

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
)

// TestOwnIsNewest: a host that lost its journal serves its own datastore. A board that was set up anew under
// the name of the master has no journal either; it may have some datastore, and never that of the term.
func TestOwnIsNewest(t *testing.T) {
	path := filepath.Join(t.TempDir(), "takeover.json")
	for _, lost := range []bool{false, true} {
		if lost {
			if err := os.WriteFile(path, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		j, err := takeover.OpenJournal(path, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		cfg := testConfig(t, "n1")
		cfg.journal, cfg.lastOwnRevision = j, func() uint64 { return 5 }
		c := newController(cfg)
		c.fact = lease.Fact{Term: 3, ServedTerm: 3}
		if c.ownDatastoreIsNewest(3) != lost {
			t.Errorf("journal lost: %v; its own datastore is taken: %v", lost, !lost)
		}
	}
}
