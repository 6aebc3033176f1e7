package command

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestIsFulfilled(t *testing.T) {
	wiki, open, left := api.NamespaceApp("wiki"), api.NamespaceApp("open"), api.NamespaceApp("left")
	settings := &api.AppSpec{CopyOn: "n2", Every: "1h", AutoFailover: new(false), Port: 30080}
	records := []api.App{
		{Name: "notes", State: api.AppRunning, Board: "n1", Settings: settings},
		{Name: "old", State: api.AppRunning, Board: "n1"},
		{Name: "idle", State: api.AppStopped},
		{Name: "gone", State: api.AppRemoved},
		{Name: "new", State: api.AppAvailable},
		{Name: "busy", State: api.AppRunning, Work: &api.AppWork{}},
		{Name: wiki, State: api.AppRunning, Board: "n1", CopyBoard: "n2", Settings: settings},
	}
	claims := []api.Volume{
		{App: wiki, Claim: "data", Protected: true}, {App: wiki, Claim: "cache", Excluded: true},
		{App: open, Claim: "data"}, {App: left, Claim: "data", Accepted: true},
	}
	for _, tt := range []struct {
		verb api.Verb
		to   string
		spec api.AppSpec
		want bool
	}{
		{api.VerbAppInstall, "Notes", api.AppSpec{On: "n1", CopyOn: "n2", Every: "60m", Port: 30080}, true},
		{api.VerbAppInstall, "notes", api.AppSpec{Port: 30081}, false},
		{api.VerbAppInstall, "notes", api.AppSpec{Plain: new(false)}, false},
		{api.VerbAppInstall, "notes", api.AppSpec{AutoFailover: new(true)}, false},
		{api.VerbAppInstall, "notes", api.AppSpec{On: "n1:/mnt"}, false},
		{api.VerbAppInstall, "old", api.AppSpec{}, true},
		{api.VerbAppInstall, "old", api.AppSpec{Every: "1h"}, false},
		{api.VerbAppInstall, "gone", api.AppSpec{}, false},
		{api.VerbAppStart, "notes", api.AppSpec{}, true},
		{api.VerbAppStart, "idle", api.AppSpec{}, false},
		{api.VerbAppStart, "busy", api.AppSpec{}, false},
		{api.VerbAppStop, "idle", api.AppSpec{}, true},
		{api.VerbAppStop, "notes", api.AppSpec{}, false},
		{api.VerbAppMove, "notes", api.AppSpec{On: "n1"}, true},
		{api.VerbAppMove, "notes", api.AppSpec{}, false},
		{api.VerbAppRemove, "gone", api.AppSpec{}, true},
		{api.VerbAppRemove, "ntoes", api.AppSpec{}, false},
		{api.VerbAppPurge, "gone", api.AppSpec{}, false},
		{api.VerbAppPurge, "new", api.AppSpec{}, true},
		{api.VerbAppStop, wiki, api.AppSpec{}, true},
		{api.VerbAppStop, open, api.AppSpec{}, false},
		{api.VerbVolumeProtect, wiki, api.AppSpec{Exclude: []string{"ca*"}}, true},
		{api.VerbVolumeProtect, wiki, api.AppSpec{Exclude: []string{"data"}}, false},
		{api.VerbVolumeProtect, wiki, api.AppSpec{Exclude: []string{"cahce"}}, false},
		{api.VerbVolumeProtect, wiki, api.AppSpec{Include: []string{"cache"}}, false},
		{api.VerbVolumeProtect, open, api.AppSpec{}, false},
		{api.VerbVolumeUnprotect, left, api.AppSpec{}, true},
		{api.VerbVolumeUnprotect, open, api.AppSpec{}, false},
		{api.VerbVolumeUnprotect, wiki, api.AppSpec{}, false},
		{api.VerbVolumeUnprotect, api.NamespaceApp("wkii"), api.AppSpec{}, false},
	} {
		if got := isFulfilled(api.Order{Verb: tt.verb, To: tt.to, App: &tt.spec}, records, claims); got != tt.want {
			t.Errorf("%s %s with %+v: %v", tt.verb, tt.to, tt.spec, got)
		}
	}
}
