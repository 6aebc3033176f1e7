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

// Files lists the program, the unit file, the drop-ins and the environment files of each unit on this host. It leaves
// out relevo's own drop-in, and units that systemd does not know.
func Files(ctx context.Context, manager FileReader, units []string) (out []peer.UnitFiles) {
	for _, unit := range units {
		properties, err := manager.Show(ctx, unit, "FragmentPath", "DropInPaths")
		if err != nil || properties["FragmentPath"] == "" {
			continue
		}
		entry := peer.UnitFiles{Unit: unit, Files: []string{properties["FragmentPath"]}}
		for dropIn := range strings.FieldsSeq(strings.Trim(properties["DropInPaths"], "[]")) {
			if filepath.Base(dropIn) != dropInName {
				entry.Files = append(entry.Files, dropIn)
			}
		}
		if command, err := manager.Exec(ctx, unit); err == nil {
			entry.Program = command.Path
			entry.Files = append(entry.Files, command.EnvironmentFiles...)
		}
		out = append(out, entry)
	}
	return out
}
