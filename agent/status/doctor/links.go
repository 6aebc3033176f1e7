package doctor

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// protectedDirs lists what ProtectHome= and ProtectSystem= of relevo.service hide or make read-only.
var protectedDirs = []string{"/home/", "/root/", "/usr/", "/boot/"}

// writtenPaths lists the datastore, the identity, and the directories in which a takeover creates them.
func writtenPaths(cp config.ControlPlane) []string {
	paths := []string{cp.Datastore.Data(), filepath.Dir(cp.Datastore.Data())}
	for _, path := range cp.Identity {
		paths = append(paths, path)
		if fi, err := os.Stat(path); err != nil || !fi.IsDir() {
			paths = append(paths, filepath.Dir(path))
		}
	}
	return paths
}

// checkLinks warns of symbolic links through which a takeover could not write.
func checkLinks(cp config.ControlPlane) (out []api.Finding) {
	warn := func(what, do string) {
		out = append(out, api.Finding{Check: "symbolic links", Result: api.FindingWarning, What: what, Do: do})
	}
	seen := map[string]bool{}
	for _, path := range writtenPaths(cp) {
		for ; !seen[path]; path = filepath.Dir(path) {
			seen[path] = true
			text, err := os.Readlink(path)
			if err != nil {
				continue
			}
			target, err := filepath.EvalSymlinks(path)
			switch {
			case errors.Is(err, fs.ErrNotExist):
				warn(path+" leads to "+text+", which is missing", "mount its disk, or create the target")
			case path == cp.Datastore.Data():
				warn(path+" is a link, and a takeover puts the datastore itself in its place", "make "+filepath.Dir(path)+" the link instead, while the control plane is stopped")
			case slices.ContainsFunc(protectedDirs, func(dir string) bool { return strings.HasPrefix(target+"/", dir) }):
				warn(path+" leads to "+target+", where relevo.service cannot write", "replace the link by a bind mount, or move its target below /mnt or /srv")
			}
		}
	}
	return out
}
