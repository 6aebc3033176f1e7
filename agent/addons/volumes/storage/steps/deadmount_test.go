package steps

import (
	"testing"

	"relevo.dev/relevo/health/storage"
)

func TestDeadMount(t *testing.T) {
	data := storage.Bind{Device: "8:17", Root: "/relevo-apps/wiki/data"}
	for mount, want := range map[storage.Bind]bool{
		data:                             false,
		{Device: "8:1", Root: data.Root}: true,
		{Device: "8:1", Root: data.Root + "/pages"}: true,
		{Device: "8:1", Root: data.Root + ".new"}:   false,
		{Device: "179:2", Root: "/srv/wiki/data"}:   false,
	} {
		if got := isDeadMount(mount, data); got != want {
			t.Errorf("%+v: %v", mount, got)
		}
	}
}
