// Package doctor checks this host for what would disturb a failover. It changes nothing, and needs no agent.
package doctor

import (
	"context"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/systemd"
)

// askSystemd helps if systemd has not answered a question.
const askSystemd = "see with `systemctl status` whether systemd answers"

// Examine runs every check. c is the client of an agent, which adds what the other members find; nil = none.
func Examine(ctx context.Context, cfg *config.Config, c *api.Client) []api.Finding {
	m := systemd.NewManager()
	defer m.Close()
	others, st := askOthers(ctx, c)
	out := append(others, checkBoard(cfg)...)
	out = append(out, checkFirmware()...)
	out = append(out, checkNetwork(ctx, cfg, host.WhoHas, st)...)
	if cfg.Candidate != nil && cfg.Candidate.VIP != nil {
		out = append(out, judgePacketSocket(vip.TryService(ctx), st != nil))
	}
	out = append(out, checkWatchdog(ctx, m), checkAgentUnit(ctx, m), checkUnitFiles(ctx, m), checkClock(ctx, m))
	if cfg.Voter {
		out = append(out, checkFence(cfg.Fence.Command))
	}
	out = append(out, checkHooks(hooks.DefaultDir)...)
	found := host.Look(ctx)
	out = append(out, checkFirewalls(ctx, m, found)...)
	if cfg.Candidate == nil {
		out = append(out, checkWorker(found)...)
	}
	out = append(out, checkKubelet(ctx, kubeadm.Dir, st)...)
	removed := st != nil && st.Removed != nil
	if cfg.Candidate == nil || removed { // the host never takes over
		return out
	}
	out = append(out, checkHandOver(ctx, cfg.DataDir))
	out = append(out, checkOwners(ctx, m, cfg)...)
	out = append(out, checkSavedRules("/etc/nftables.conf")...)
	out = append(out, judgeKernelFence(gate.ProbeFence()))
	if cfg.Candidate.Replica.Synchronous {
		out = append(out, judgeGate(gate.Probe()))
	}
	cp := cfg.Candidate.ControlPlane
	out = append(out, checkLinks(cp)...)
	for _, u := range cp.Units {
		out = append(out, checkUnit(ctx, m, u))
	}
	if !slices.ContainsFunc(others, func(f api.Finding) bool { return f.Check == status.ControlPlaneCheck }) { // the agent has not told it
		out = append(out, checkControlPlane(ctx, m, cfg)...)
	}
	if cp.Kind == config.KindK3s {
		out = append(out, checkK3sStart(ctx, m, cfg))
		out = append(out, checkK3sImages(cp.DataDir)...)
	}
	out = append(out, checkDNS(ctx, cfg, st)...)
	out = append(out, checkSpace(datastorePath(cp)))
	if v := cfg.Candidate.VIP; v != nil {
		out = append(out, checkCertificate(ctx, cp.API, v.Address.Addr().String()))
	}
	return out
}
