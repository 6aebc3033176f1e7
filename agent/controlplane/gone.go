package controlplane

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/systemd"
)

// RedeployAdvice is the advice for a k3s that was uninstalled.
const RedeployAdvice = "`sudo relevo deploy k3s` installs it again"

// Gone returns an obstacle for the first unit of the control plane that is down and cannot be started, for example
// because it was uninstalled or masked. It returns nil if there is no such unit.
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

// adviseInstall returns the advice for a unit or a program that is missing.
func (i *Inspector) adviseInstall() string {
	if i.kind.Traits().OneProgram {
		return RedeployAdvice
	}
	return "install it, or correct candidate.control_plane in the configuration"
}

// UnitGone returns why a unit is down and cannot be started, or nil if it can be started or still runs. A running unit
// is never reported, because k3s's installer deletes and rewrites the unit of a running k3s. installAdvice is the
// advice if the unit or its program was deleted.
func UnitGone(unit string, state systemd.State, installAdvice string) *Obstacle {
	if !state.Down() && state.Sub != "auto-restart" {
		return nil
	}
	gone := &Obstacle{Gone: true, What: "the unit " + unit + " is " + state.Load, Do: installAdvice}
	switch {
	case state.Load == "masked":
		gone.Do = "`sudo systemctl unmask " + unit + "`"
	case state.Load == loadNotFound:
	case state.Load != "loaded":
		gone.Do = "correct what `systemctl status " + unit + "` shows, then `sudo systemctl daemon-reload`"
	case isDeleted(state.File): // k3s's uninstaller reloads systemd before it deletes the file
		gone.What = "the file of the unit " + unit + " was deleted"
		gone.Do = "`sudo systemctl daemon-reload`, then " + installAdvice
	case isDeleted(state.Exec.Path):
		gone.What = unit + " cannot start: there is no program " + state.Exec.Path
	default:
		return nil
	}
	return gone
}

// isDeleted reports whether path surely does not exist. It is false for a path that cannot be checked, and for a
// relative one, which systemd looks up in its search path.
func isDeleted(path string) bool {
	_, err := os.Stat(path)
	return filepath.IsAbs(path) && errors.Is(err, fs.ErrNotExist)
}
