package cloudy

import (
	"context"
	"log/slog"
	"testing"

	services "relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/catalog/check"
	"relevo.dev/relevo/agent/services/catalog/files"
)

// TestOneSchema checks that the agent can read a file written by avahi-ps, and that it is marked for the
// community.
func TestOneSchema(t *testing.T) {
	dir := t.TempDir()
	e := Entry{Name: "Syncthing: 100 % \"quoted\"", Type: "_syncthing._tcp", Port: 22000, Description: "yes", TXT: []string{"node_id=ABC", "n=1"}}
	if err := (FileStore{Dir: dir}).Publish(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	var entries []services.Entry
	var problems []services.Problem
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	source := files.Source{Dir: dir, Node: "n1", Runner: check.New(nil, nil), Log: slog.New(slog.DiscardHandler)}
	source.Set = func(e []services.Entry, p []services.Problem) {
		entries = e
		problems = p
		cancel()
	}
	if err := source.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if len(problems) > 0 || len(entries) != 1 {
		t.Fatalf("%+v %v", entries, problems)
	}
	if g := entries[0]; g.Name != e.Name || g.Type != e.Type || g.Port != e.Port || g.Description != "yes" || len(g.TXT) != 2 || !g.Public {
		t.Errorf("%+v", g)
	}
}
