package testcluster

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/events/hooks"
)

// hook runs in place of every hook of this host, and keeps what it was told.
func (h *Host) hook(_ context.Context, _ string, _ []string, stdin []byte, _ time.Duration) error {
	var e hooks.Event
	if err := json.Unmarshal(stdin, &e); err != nil {
		return err
	}
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.Told = append(h.Told, e)
	return nil
}

// HookHeard reports whether a hook was told something.
func (h *Host) HookHeard(is func(e hooks.Event) bool) bool {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return slices.ContainsFunc(h.Told, is)
}

func (h *Host) InstallHook() {
	dir := filepath.Join(h.Dir, "hooks.d")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "all"), []byte("#!/bin/sh\n"), 0o755)); err != nil {
		h.World.T.Fatal(err)
	}
}
