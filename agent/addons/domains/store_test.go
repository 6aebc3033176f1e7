package domains

import (
	"os"
	"testing"

	"relevo.dev/relevo/agent/addons/domains/peering"
)

func TestStoreBelongsToOneCluster(t *testing.T) {
	dir := t.TempDir()
	var first store
	err := first.open(dir, "home")
	first.add(peering.Record{ID: peering.ID(nil)})
	if err != nil || first.save() != nil {
		t.Fatal("nothing was stored: ", err)
	}
	for cluster, want := range map[string]int{"home": 1, "school": 0} {
		var s store
		if err := s.open(dir, cluster); err != nil || len(s.book) != want {
			t.Errorf("%s finds %+v, %v", cluster, s.book, err)
		}
	}
	if os.Truncate(first.path, 10) != nil || new(store).open(dir, "home") == nil {
		t.Error("a damaged file is not reported")
	}
}
