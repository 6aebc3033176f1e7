package services

import (
	"context"
	"fmt"

	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/catalog/check"
	"relevo.dev/relevo/agent/services/catalog/files"
	"relevo.dev/relevo/systemd"
)

// watchFiles puts the services of the directory services.dir into the catalog, with the outcome of their
// checks, until ctx ends.
func (a *Announcer) watchFiles(ctx context.Context) error {
	if a.cluster.Config.Services.Dir == "" {
		return nil
	}
	units := systemd.NewManager()
	defer units.Close()
	src := &files.Source{
		Dir: a.cluster.Config.Services.Dir, Node: a.node, Log: a.log,
		Set: func(e []catalog.Entry, p []catalog.Problem) { a.Catalog.Set(catalog.File, e, p) },
		Runner: check.New(func() string { return a.cluster.Addr.Load().String() }, func(ctx context.Context, unit string) error {
			s, err := units.State(ctx, unit)
			switch {
			case err != nil:
				return err
			case s.Load != "loaded":
				return fmt.Errorf("it is %s", s.Load)
			case s.Active != "active" && s.Active != "reloading":
				return fmt.Errorf("it is %s", s.Active)
			}
			return nil
		}),
	}
	return src.Run(ctx)
}
