package steps

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
)

// PathState tells what a pod would find at a hostPath.
type PathState string

// The states. A path that cannot be examined has none.
const (
	PathPresent PathState = "present"
	PathMissing PathState = "missing"
	// PathEmpty is an empty directory: a mount point without its disk, or what a container runtime has created in the
	// place of a missing path.
	PathEmpty PathState = "empty"
)

func (h Host) pathStates(paths []string) map[string]PathState {
	states := map[string]PathState{}
	for _, path := range paths {
		info, err := os.Stat(h.pathPrefix() + path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			states[path] = PathMissing
		case err != nil:
		case info.IsDir() && hasNoEntries(h.pathPrefix()+path):
			states[path] = PathEmpty
		default:
			states[path] = PathPresent
		}
	}
	return states
}

func hasNoEntries(path string) bool {
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err == io.EOF
}

// resolvers returns the DNS servers that this host asks, directly or through systemd-resolved.
func (h Host) resolvers() []string {
	const resolvedStub = "127.0.0.53"
	servers := nameservers(h.pathPrefix() + "/etc/resolv.conf")
	if len(servers) == 1 && servers[0] == resolvedStub {
		return nameservers(h.pathPrefix() + "/run/systemd/resolve/resolv.conf")
	}
	return servers
}

func nameservers(file string) (servers []string) {
	text, _ := os.ReadFile(file) // Without the file they are unknown.
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "nameserver" {
			servers = append(servers, fields[1])
		}
	}
	return servers
}
