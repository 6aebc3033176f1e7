// Package apitest serves the API of an agent in tests.
package apitest

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/api/server"
)

// Serve runs an agent's API on a socket until the test ends, and returns the path.
func Serve(t *testing.T, cfg server.Config) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "rv")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := filepath.Join(dir, "s")
	cfg.Socket, cfg.Log = path, slog.New(slog.DiscardHandler)
	s, err := server.Listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return path
}
