package apps

import (
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

func TestPortIsInRange(t *testing.T) {
	for port, refused := range map[int]bool{-1: true, 0: false, 8080: false, 65535: false, 65536: true, 99999: true} {
		d := &draft{Draft: &storage.Draft{Record: &plan.Record{Name: "wiki"}}}
		d.Request.App = &api.AppSpec{Port: port}
		if d.planAddress(new(folder.Folder)); d.Refused() != refused {
			t.Errorf("the port %d has the obstacles %q", port, d.Plan.Obstacles)
		}
	}
}
