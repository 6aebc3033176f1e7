//go:build e2e || bench

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
)

var debs struct {
	sync.Mutex
	built map[string]string
}

// debFile builds the package for this machine's architecture, once for each version.
func debFile(t *testing.T, v string) string {
	t.Helper()
	debs.Lock()
	defer debs.Unlock()
	if f := debs.built[v]; f != "" {
		return f
	}
	arch := runtime.GOARCH
	dist, err := filepath.Abs("../../.cache/deb-" + v)
	if err != nil {
		t.Fatal(err)
	}
	compression := "xz"
	if !slow { // xz takes 20 s here, and a second or two on each host
		compression = "none"
	}
	out, err := exec.CommandContext(t.Context(), "make", "-C", "../..", "deb", "VERSION="+v, "DIST="+dist, "COMPRESSION="+compression,
		fmt.Sprintf("DEB_ARCHES=%s:%s:", arch, arch)).CombinedOutput()
	if err != nil {
		t.Fatalf("make deb: %v\n%s", err, out)
	}
	f := filepath.Join(dist, fmt.Sprintf("relevo_%s_%s.deb", v, arch))
	if debs.built == nil {
		debs.built = map[string]string{}
	}
	debs.built[v] = f
	return f
}

// installDeb installs the package with apt-get.
func (c *cluster) installDeb(ctx context.Context, h *node, file string) error {
	const at = "/root/relevo.deb"
	if err := h.CopyIn(ctx, file, at, 0o644); err != nil {
		return err
	}
	_, err := h.Run(ctx, "apt-get", "install", "-y", "-q", at)
	return err
}
