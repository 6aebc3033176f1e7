// Package doctor checks this host for what would disturb a failover. It changes nothing, and needs no agent.
package doctor

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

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

// answerLimit is how long systemd and logind get for an answer. It outlasts [slowReload].
const answerLimit = 20 * time.Second

var hungSystemd = api.Finding{
	Check:  "systemd",
	Result: api.FindingWrong,
	What:   "it does not answer, so the other checks were not run",
	Do:     "see with `journalctl -k` whether a disk hangs, and read docs/disks.md; without root, D-Bus may be the cause",
}

func systemdHangs(ctx context.Context, m *systemd.Manager) bool {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	_, err := m.State(ctx, host.Unit)
	return errors.Is(err, context.DeadlineExceeded)
}

// needsRoot returns the finding of a check that only root may run.
func needsRoot(check string, denied error) api.Finding {
	return api.Finding{Check: check, Result: api.FindingUnknown, What: denied.Error(), Do: "run `relevo doctor` as root"}
}

// Examine returns all of [Findings] at once.
func Examine(ctx context.Context, cfg *config.Config, c *api.Client) []api.Finding {
	return slices.Collect(Findings(ctx, cfg, c))
}

// Findings runs every check, and yields each finding as soon as it is known. c is the client of an agent, which adds
// what the other members find; nil = none. When ctx ends, a last finding stands for the remaining checks.
func Findings(ctx context.Context, cfg *config.Config, c *api.Client) iter.Seq[api.Finding] {
	return stream(ctx, func(ctx context.Context, report, relay reporter) { runChecks(ctx, cfg, c, report, relay) })
}

// reporter passes findings on.
type reporter func(...api.Finding)

// stream yields what checks reports until ctx ends, and then abandons checks: a system call on a disk that hangs
// ignores ctx. Later findings would be false, since a check cannot tell its lack of time from a missing program.
// report is for the checks that run in turn, and relay for the agent's findings, which come at any time.
func stream(ctx context.Context, checks func(ctx context.Context, report, relay reporter)) iter.Seq[api.Finding] {
	return func(yield func(api.Finding) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		reports := make(chan []api.Finding)
		relayed := make(chan []api.Finding)
		sendTo := func(to chan<- []api.Finding) reporter {
			return func(more ...api.Finding) {
				select {
				case to <- more:
				case <-ctx.Done():
				}
			}
		}
		go func() {
			defer close(reports)
			checks(ctx, sendTo(reports), sendTo(relayed))
		}()
		lastCheck := ""
		for running := true; running; {
			var more []api.Finding
			select {
			case more, running = <-reports:
				if len(more) > 0 && ctx.Err() == nil {
					lastCheck = more[len(more)-1].Check
				}
			case more = <-relayed:
			case <-ctx.Done():
			}
			if ctx.Err() != nil {
				yield(unfinished(lastCheck))
				return
			}
			for _, f := range more {
				if !yield(f) {
					return
				}
			}
		}
	}
}

// unfinished returns the finding that stands for the checks after the last one that has ended; "" = none has.
func unfinished(lastCheck string) api.Finding {
	which := "the first check"
	if lastCheck != "" {
		which = "the check after `" + lastCheck + "`"
	}
	return api.Finding{
		Check:  "other checks",
		Result: api.FindingWrong,
		What:   which + " has not ended in time, so the rest were not run",
		Do:     askSystemd + ", and with `journalctl -k` whether a disk hangs",
	}
}

// runChecks runs the checks that apply to this host, one after the other. Meanwhile it asks the agent, which waits for
// seconds if a host is down. So the checks that need its answer come last.
func runChecks(ctx context.Context, cfg *config.Config, c *api.Client, report, relay reporter) {
	m := systemd.NewManager()
	defer m.Close()
	agentStatus := sync.OnceValue(func() *api.Status { return askStatus(ctx, c, relay) })
	agentFindings := sync.OnceValue(func() []api.Finding { return askOthers(ctx, c, agentStatus, relay) })
	go agentStatus()
	go agentFindings()
	defer agentFindings()
	report(checkBoard(cfg)...)
	report(checkFirmware()...)
	report(checkCard(cfg.DataDir, cfg.LeaseTTL))
	if systemdHangs(ctx, m) { // most later checks need it
		report(checkNetwork(ctx, cfg, host.WhoHas, agentStatus())...)
		report(hungSystemd)
		return
	}
	report(checkWatchdog(ctx, m))
	report(checkAgentUnit(ctx, m))
	report(checkUnitFiles(ctx, m))
	report(checkClock(ctx, m))
	report(checkHooks(hooks.DefaultDir)...)
	found := host.DetectKubernetes(ctx)
	report(checkFirewalls(ctx, m, found)...)
	if cfg.Candidate == nil {
		report(checkWorker(found)...)
	}
	st := agentStatus()
	if cfg.Voter {
		report(withoutTakeover(checkFence(cfg.Fence.Command), cfg, st))
	}
	report(checkNetwork(ctx, cfg, host.WhoHas, st)...)
	if cfg.Candidate != nil && cfg.Candidate.VIP != nil {
		report(judgePacketSocket(vip.TryService(ctx), st != nil))
	}
	report(checkKubelet(ctx, kubeadm.Dir, st)...)
	removed := st != nil && st.Removed != nil
	if cfg.Candidate == nil || removed { // the host never takes over
		return
	}
	report(checkHandOver(ctx, cfg.DataDir))
	report(checkOwners(ctx, m, cfg)...)
	report(checkSavedRules("/etc/nftables.conf")...)
	report(judgeKernelFence(gate.ProbeFence()))
	if cfg.Candidate.Replica.Synchronous {
		report(judgeGate(gate.Probe()))
	}
	cp := cfg.Candidate.ControlPlane
	report(checkLinks(cp)...)
	for _, u := range cp.Units {
		report(checkUnit(ctx, m, u))
	}
	if cp.Kind == config.KindK3s {
		report(checkK3sStart(ctx, m, cfg))
		report(checkK3sImages(cp.DataDir)...)
	}
	report(checkDNS(ctx, cfg, st)...)
	report(checkSpace(datastorePath(cp)))
	if v := cfg.Candidate.VIP; v != nil {
		report(checkCertificate(ctx, cp.API, v.Address.Addr().String()))
	}
	if !slices.ContainsFunc(agentFindings(), func(f api.Finding) bool { return f.Check == status.ControlPlaneCheck }) { // the agent has not told it
		report(checkControlPlane(ctx, m, cfg)...)
	}
}
