package kine

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

func TestPagesEndWithTheContext(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Put("/registry/configmaps/default/a", "1")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := ReadPages(ctx, w.Path, func(image revlog.Image) error {
		one := make([]byte, 1)
		if _, err := image.File.Read(one); err != nil {
			return err
		}
		cancel()
		_, err := image.File.Read(one) // The rest of the page is in memory, so database/sql has no say.
		return err
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("a read after the end of the context returns %v", err)
	}
}
