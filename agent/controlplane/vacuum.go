package controlplane

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// skipVacuum is the parameter of kine's endpoint that turns off the VACUUM at its start.
const skipVacuum = "_kine_disable_startup_vacuum"

// WithoutVacuum returns an argument of kine with skipVacuum added, if it is the endpoint of a SQLite file. It leaves a
// shell's script alone, in which & would end the command.
func WithoutVacuum(argument string) string {
	isEndpoint := strings.HasPrefix(strings.TrimPrefix(strings.TrimLeft(argument, "-"), "endpoint="), "sqlite:///")
	switch {
	case !isEndpoint || strings.Contains(argument, skipVacuum):
		return argument
	case strings.Contains(argument, "?"):
		return argument + "&" + skipVacuum
	}
	return argument + "?" + skipVacuum
}

// startDropInName sorts after the owner's drop-ins, so that its command wins.
const startDropInName = "zz-relevo-start.conf"

// setStartDropIns gives the units the drop-ins that are meant for one start, and removes those of the other units. A
// lasting drop-in would hide the owner's later edits of a command. A failure is only logged, since the units also start
// without them.
func (u *Units) setStartDropIns(ctx context.Context, byUnit map[string]string) {
	changed := false
	for _, unit := range u.cfg.Units {
		path := filepath.Join(u.cfg.StartDropInDir, unit+".d", startDropInName)
		var err error
		if text := byUnit[unit]; text == "" {
			err = os.Remove(path)
		} else if err = os.MkdirAll(filepath.Dir(path), 0o755); err == nil {
			err = durable.Replace(path, []byte(text), 0o644)
		}
		changed = changed || err == nil
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			u.cfg.Log.Warn("cannot change the command for one start", "unit", unit, "err", err)
		}
	}
	if !changed {
		return
	}
	if err := u.cfg.Manager.Reload(ctx); err != nil {
		u.cfg.Log.Warn("cannot change the commands for one start", "err", err)
	}
}
