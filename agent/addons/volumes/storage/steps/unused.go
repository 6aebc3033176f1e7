package steps

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/health/storage"
)

// activationPath returns the file with the last [activation].
func (t *task) activationPath() string { return filepath.Join(t.dir, "activated.json") }

// isUnused reports whether the data is proven to be as activate has left it, and no container has it.
func (t *task) isUnused(ctx context.Context) bool {
	var last activation
	if t.host.ContainerHasData(t.args.Name) || readJSON(t.activationPath(), &last) != nil {
		return false
	}
	fingerprint, _ := t.fingerprint(ctx, t.dataDir())
	return last.Fingerprint != "" && last.Fingerprint == fingerprint
}

// fingerprint returns a hash that changes when a file of a tree is written, or may have been under an earlier mount; ""
// if the tree cannot be read. It leaves out owners, modes, change times and directories: the kubelet changes those for
// fsGroup and subPath, also if no container starts. sum is the tree's [Copy.Sum], which has them.
func (t *task) fingerprint(ctx context.Context, dir string) (fingerprint, sum string) {
	hash := xxhash.New()
	summary, err := mirror.MeasureEach(ctx, dir, func(e *mirror.Entry) {
		if !e.IsDir() {
			fmt.Fprintln(hash, e.Path, e.Stat.Ino, e.Stat.Size, e.Stat.Mtim.Nano())
		}
	})
	if err != nil {
		return "", ""
	}
	fmt.Fprint(hash, t.host.mountID(dir))
	return strconv.FormatUint(hash.Sum64(), 16), sumOf(summary)
}

// containerHasData is [Host.ContainerHasData] for the real system. Unlike podsUsing, it does not count a pod that has
// only its sandbox.
func (h Host) containerHasData(name string) bool {
	isData := func(m storage.Bind) bool { return strings.Contains(m.Root+"/", "/"+name+"/data/") }
	return len(h.podsMounting(isData)) > 0
}
