package controlplane

import (
	"context"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/systemd"
)

// FileReader is the part of systemd that [Files] reads.
type FileReader interface {
	Exec(ctx context.Context, unit string) (systemd.Exec, error)
	Show(ctx context.Context, unit string, names ...string) (map[string]string, error)
}

// Files lists the files that units consist of here, without relevo's own drop-ins. It leaves out units
// that systemd does not know.
func Files(ctx context.Context, m FileReader, units []string) (out []peer.UnitFiles) {
	for _, u := range units {
		p, err := m.Show(ctx, u, "FragmentPath", "DropInPaths")
		if err != nil || p["FragmentPath"] == "" {
			continue
		}
		f := peer.UnitFiles{Unit: u, Files: []string{p["FragmentPath"]}}
		for _, d := range strings.Fields(strings.Trim(p["DropInPaths"], "[]")) {
			if filepath.Base(d) != dropInName {
				f.Files = append(f.Files, d)
			}
		}
		if e, err := m.Exec(ctx, u); err == nil {
			f.Program = e.Path
			f.Files = append(f.Files, e.EnvironmentFiles...)
		}
		out = append(out, f)
	}
	return out
}
