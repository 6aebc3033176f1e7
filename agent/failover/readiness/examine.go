package readiness

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica/files"
)

// Examine inspects a candidate's control plane for `relevo doctor`, without the agent. It finds what the
// agent finds, except what needs the API or the network. active says whether the control plane runs here.
// Only root can read the facts of the last master and the copied identity; for other users they are left out.
// It returns the version of the control plane, and the obstacles.
func Examine(ctx context.Context, cfg *config.Config, units controlplane.UnitReader, active bool) (string, []controlplane.Obstacle) {
	candidate := cfg.Candidate
	cp := candidate.ControlPlane
	inspector := host.NewInspector(candidate, units)
	facts, obstacles := inspector.Look(ctx)
	spec := host.IdentityOf(&cp)
	if active {
		certs, err := scanIdentity(files.NewScanner(spec, 0))
		if err != nil {
			return facts.Version(), append(obstacles, controlplane.Obstacle{
				What: fmt.Sprintf("the control plane's keys and certificates are incomplete: %v", err),
				Do:   "restore the missing files from a standby",
			})
		}
		return facts.Version(), append(obstacles, judgeCerts(certs, "", cp.Kind, time.Now())...)
	}
	data := host.DatasetOf(cfg)
	obstacles = append(obstacles, inspectSpace(ctx, data)...)
	master, err := readMasterFacts(masterFactsPath(cfg.DataDir))
	if err != nil || master.Node == "" {
		return facts.Version(), obstacles
	}
	if own, err := takeover.ReadOwnTerm(filepath.Join(cfg.DataDir, "takeover.json")); err == nil {
		obstacles = append(obstacles, findOtherServer(cp, own, master)...)
	}
	obstacles = append(obstacles, controlplane.Compare(facts, master.Facts)...)
	mirror := files.NewMirror(filepath.Join(cfg.DataDir, "replica", "identity"), spec)
	if err := mirror.Load(); err != nil {
		return facts.Version(), append(obstacles, controlplane.Obstacle{
			Blocks: true,
			What:   err.Error(),
			Do:     "restart the agent, which then copies it again: systemctl restart relevo.service",
		})
	}
	obstacles = append(obstacles, inspector.CheckMasterFiles(ctx, mirror.Read)...)
	names := apiNamesOf(candidate, cfg.Advertise)
	return facts.Version(), append(obstacles, judgeMirroredCerts(mirror.Certificates(), master.Facts.Served, names, cp.Kind, time.Now())...)
}

// KnowsMaster reports whether [Examine] has a master to compare a standby with.
func KnowsMaster(cfg *config.Config) bool {
	master, err := readMasterFacts(masterFactsPath(cfg.DataDir))
	return err == nil && master.Node != ""
}
