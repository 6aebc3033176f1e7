package hooks

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"relevo.dev/relevo/agent/util/wait"
)

// scan updates the list of hooks, and of files that may not be run.
func (r *Runner) scan() {
	files, bad := r.list()
	if installed := len(files) > 0; r.installed.Swap(installed) != installed {
		wait.Wake(r.changed)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range bad {
		if !slices.Contains(r.bad, p) {
			r.cfg.Log.Warn("a hook is not run", "hook", p.Path, "why", p.Why, "do", p.Do)
		}
	}
	r.bad = bad
	for path, h := range r.hooks {
		switch {
		case slices.Contains(files, path):
		case h.busy: // drain stops because its queue is empty
			*h.waiting = queue{}
		default:
			delete(r.hooks, path)
		}
	}
	for _, path := range files {
		if _, known := r.hooks[path]; !known {
			r.hooks[path] = hook{waiting: &queue{}}
		}
	}
}

// list returns the hooks that may be run, and the problems of the others.
func (r *Runner) list() (files []string, bad []Problem) {
	dir := r.cfg.Dir
	st, err := os.Lstat(dir)
	if os.IsNotExist(err) {
		return nil, nil
	}
	if err == nil && !st.IsDir() {
		err = fmt.Errorf("it is not a folder")
	}
	if err != nil {
		return nil, []Problem{{dir, err.Error(), "replace it by a folder that belongs to root"}}
	}
	if why := r.unsafe(st); why != "" {
		return nil, []Problem{{dir, why, "chown root " + dir + " && chmod go-w " + dir}}
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, []Problem{{dir, err.Error(), ""}}
	}
	defer f.Close()
	entries, err := f.ReadDir(maxEntries)
	if err != nil && err != io.EOF {
		return nil, []Problem{{dir, err.Error(), ""}}
	}
	slices.SortStableFunc(entries, func(a, b os.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	for _, e := range entries {
		path := dir + "/" + e.Name()
		if isBackup(e.Name()) {
			continue
		}
		st, err := e.Info()
		switch {
		case err != nil: // removed in the meantime
		case !validName(e.Name()):
			bad = append(bad, Problem{dir + "/" + strconv.QuoteToASCII(e.Name()), "its name may only have letters, digits, dot, - and _, and at most 64 of them", "rename it"})
		case st.Mode()&os.ModeSymlink != 0:
			bad = append(bad, Problem{path, "it is a symbolic link", "copy the file instead"})
		case !st.Mode().IsRegular():
			bad = append(bad, Problem{path, "it is not a regular file", "remove it"})
		case r.unsafe(st) != "":
			bad = append(bad, Problem{path, r.unsafe(st), "chown root " + path + " && chmod go-w " + path})
		case st.Mode()&0o111 == 0: // switched off, or a text
		case len(files) == maxHooks:
			bad = append(bad, Problem{path, fmt.Sprintf("only %d hooks can run", maxHooks), "remove or switch off (chmod a-x) hooks that you do not need"})
		default:
			if why, do := cannotStart(path, readHead(path), isProgram); why != "" {
				bad = append(bad, Problem{path, why, do})
				continue
			}
			files = append(files, path)
		}
	}
	return files, bad
}

// unsafe returns why somebody other than the owner could have written a file; "" if that is
// impossible.
func (r *Runner) unsafe(st os.FileInfo) string {
	switch sys, ok := st.Sys().(*syscall.Stat_t); {
	case !ok || int(sys.Uid) != r.cfg.Owner:
		return "root does not own it"
	case st.Mode()&0o022 != 0:
		return "other users than root can write to it"
	}
	return ""
}

// isBackup reports whether a file was left by an editor or the package manager.
func isBackup(name string) bool {
	return name[0] == '.' || strings.HasSuffix(name, "~") || strings.Contains(name, ".dpkg-") || strings.HasSuffix(name, ".swp")
}

func validName(name string) bool {
	return len(name) <= 64 && !strings.ContainsFunc(name, func(c rune) bool {
		return !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '.' || c == '-' || c == '_')
	})
}
