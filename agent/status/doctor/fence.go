package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// checkFence checks whether only root can change the program of fence.command, which runs as
// root. This includes every directory above it.
func checkFence(command []string) api.Finding {
	f := api.Finding{Check: "fence device", Result: api.FindingOK}
	if len(command) == 0 {
		f.What = "none: a standby waits until the lease of a lost master has ended"
		return f
	}
	wrong := func(format string, args ...any) api.Finding {
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWrong,
			What:   fmt.Sprintf(format, args...),
			Do:     "correct this; until then a standby waits for the end of a lost master's lease",
		}
	}
	path := command[0]
	st, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return needsRoot(f.Check, err)
	case err != nil:
		return wrong("fence.command: %v", err)
	case !st.Mode().IsRegular() || st.Mode()&0o111 == 0:
		return wrong("fence.command: %s is not a program (%v)", path, st.Mode())
	}
	for p := path; ; p = filepath.Dir(p) {
		st, err := os.Stat(p)
		if err != nil {
			return wrong("fence.command: %v", err)
		}
		if user := writableBy(st); user != "" {
			return api.Finding{
				Check:  f.Check,
				Result: api.FindingWrong,
				What:   fmt.Sprintf("the agent runs %s as root, but %s can be changed by %s", path, p, user),
				Do:     "run `chown root:root` and `chmod go-w` on it",
			}
		}
		if p == filepath.Dir(p) {
			break
		}
	}
	f.What = path + "; test yourself that it switches a host off and confirms that"
	return f
}

// writableBy names a user or group other than root that can write to a file or directory, "" if
// there is none. The sticky bit of directories such as /tmp makes no difference.
func writableBy(st fs.FileInfo) string {
	switch sys, ok := st.Sys().(*syscall.Stat_t); {
	case st.Mode()&0o002 != 0:
		return "everybody"
	case ok && st.Mode()&0o020 != 0 && sys.Gid != 0:
		return fmt.Sprintf("the group %d", sys.Gid)
	case ok && sys.Uid != 0:
		return fmt.Sprintf("the user %d", sys.Uid)
	}
	return ""
}

// withoutTakeover corrects the finding on a sound fence command if no standby would run it. st may be nil.
func withoutTakeover(f api.Finding, cfg *config.Config, st *api.Status) api.Finding {
	if f.Result == api.FindingOK && len(cfg.Fence.Command) > 0 && cfg.Tiebreaker == "" && st != nil && st.Quorum.Voters == 1 {
		f.Result = api.FindingWarning
		f.What = "fence.command never switches the master off: with one voter and no tiebreaker, no standby takes over by itself"
		f.Do = api.TiebreakerSteps
	}
	return f
}
