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
// agent finds, except what needs the API or the network. active reports whether the control plane runs here.
// Only root can read the notes about the last master and the copied identity; for others they are left out.
func Examine(ctx context.Context, cfg *config.Config, m controlplane.UnitReader, active bool) (version string, out []controlplane.Obstacle) {
	c := cfg.Candidate
	cp := c.ControlPlane
	in := host.NewInspector(c, m)
	facts, out := in.Look(ctx)
	spec := host.IdentityOf(&cp)
	if active {
		certs, err := scanIdentity(files.NewScanner(spec, 0))
		if err != nil {
			return facts.Version(), append(out, controlplane.Obstacle{What: fmt.Sprintf("the control plane's keys and certificates are incomplete: %v", err), Do: "restore the missing files from a standby"})
		}
		return facts.Version(), append(out, judgeCerts(certs, "", cp.Kind, time.Now())...)
	}
	data := host.DatasetOf(cfg)
	out = append(out, inspectSpace(ctx, data)...)
	master, err := readMasterFacts(masterFactsPath(cfg.DataDir))
	if err != nil || master.Node == "" {
		return facts.Version(), out
	}
	if own, err := takeover.OwnTerm(filepath.Join(cfg.DataDir, "takeover.json")); err == nil {
		out = append(out, findOtherServer(cp, own, master)...)
	}
	out = append(out, controlplane.Compare(facts, master.Facts)...)
	mirror := files.NewMirror(filepath.Join(cfg.DataDir, "replica", "identity"), spec)
	if err := mirror.Load(); err != nil {
		return facts.Version(), append(out, controlplane.Obstacle{Blocks: true, What: err.Error(), Do: "restart the agent, which then copies it again: systemctl restart relevo.service"})
	}
	out = append(out, in.Copied(ctx, mirror.Read)...)
	return facts.Version(), append(out, judgeMirroredCerts(mirror.Certificates(), master.Facts.Served, apiNamesOf(c, cfg.Advertise), cp.Kind, time.Now())...)
}

// KnowsMaster reports whether [Examine] has a master to compare a standby with.
func KnowsMaster(cfg *config.Config) bool {
	master, err := readMasterFacts(masterFactsPath(cfg.DataDir))
	return err == nil && master.Node != ""
}
