package controlplane

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/systemd"
)

// Redeploy is the advice for a k3s that was uninstalled.
const Redeploy = "`sudo relevo deploy k3s` installs it again"

// Gone returns why a unit of the control plane neither runs nor can be started; nil = there is no such unit.
func (i *Inspector) Gone(ctx context.Context) *Obstacle {
	for _, unit := range i.cfg.Units {
		state, err := i.cfg.Systemd.State(ctx, unit)
		if err != nil {
			continue
		}
		if gone := UnitGone(unit, state, i.adviseInstall()); gone != nil {
			return gone
		}
	}
	return nil
}

func (i *Inspector) adviseInstall() string {
	if i.kind.Traits().OneProgram {
		return Redeploy
	}
	return "install it, or correct candidate.control_plane in the configuration"
}

// UnitGone returns why a unit cannot be started; nil = it can, or it still runs: k3s's installer deletes and rewrites
// the unit of a running k3s. install is the advice if something was deleted.
func UnitGone(unit string, state systemd.State, install string) *Obstacle {
	if !state.Down() && state.Sub != "auto-restart" {
		return nil
	}
	gone := &Obstacle{Gone: true, What: "the unit " + unit + " is " + state.Load, Do: install}
	switch {
	case state.Load == "masked":
		gone.Do = "`sudo systemctl unmask " + unit + "`"
	case state.Load == loadNotFound:
	case state.Load != "loaded":
		gone.Do = "correct what `systemctl status " + unit + "` shows, then `sudo systemctl daemon-reload`"
	case deleted(state.File): // k3s's uninstaller reloads systemd before it deletes the file
		gone.What = "the file of the unit " + unit + " was deleted"
		gone.Do = "`sudo systemctl daemon-reload`, then " + install
	case deleted(state.Exec.Path):
		gone.What = unit + " cannot start: there is no program " + state.Exec.Path
	default:
		return nil
	}
	return gone
}

// deleted is false for a path that cannot be checked, or that systemd searches for.
func deleted(path string) bool {
	_, err := os.Stat(path)
	return filepath.IsAbs(path) && errors.Is(err, fs.ErrNotExist)
}
