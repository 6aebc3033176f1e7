package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/systemd"
)

// finding holds the result of one check.
type finding struct {
	Check  string `json:"check" yaml:"check"`
	Result string `json:"result" yaml:"result"` // ok, warning, wrong, unknown
	What   string `json:"what" yaml:"what"`
	Do     string `json:"do,omitempty" yaml:"do,omitempty"`
}

const (
	resultOK      = "ok"
	resultWarning = "warning"
	resultWrong   = "wrong"
	resultUnknown = "unknown"
)

// askSystemd helps if systemd has not answered a question.
const askSystemd = "see with `systemctl status` whether systemd answers"

func newDoctorCommand(a *app) *cobra.Command {
	path := config.DefaultPath
	out := formatTable
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Find problems on this host that would disturb a failover",
		Long: "Find problems on this host that would disturb a failover. The agent inspects the control\n" +
			"plane anew, and tells whether this host could take over. The command checks the hardware\n" +
			"watchdog, the fence, the control plane's units, the names in the API's certificate, disk\n" +
			"space, clock, SD card and board. The other members check whether they reach this host's\n" +
			"ports, see it by mDNS, and have the same time, version and MTU. As root it also checks\n" +
			"whether another device uses the same addresses, and on the master whether CoreDNS would\n" +
			"outlive it.\n\n" +
			"Nothing is changed. Exit code 3 if something is wrong.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVar(&path, "config", path, "configuration `file`")
	cmd.Flags().VarP(&out, "output", "o", "table, json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := loadConfig(path)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), 90*time.Second) // `k3s --version` may read its large binary from a slow card, several times
		defer cancel()
		found := a.examine(ctx, cfg)
		for _, f := range found {
			if f.Result == resultWrong {
				a.code = exitDegraded
			}
		}
		return a.print(out, found, func(p *page) { showFindings(p, found) })
	}
	return cmd
}

func showFindings(p *page, found []finding) {
	const indent = 29 // of What
	for _, f := range found {
		s := span{text: fmt.Sprintf("%-8s", f.Result)}
		switch f.Result {
		case resultWrong:
			s.colour = red
		case resultWarning:
			s.colour = bold
		}
		p.flow(0, indent, s, span{text: fmt.Sprintf("%-20s %s", f.Check, clean(f.What))})
		p.b.WriteByte('\n')
		if f.Do != "" {
			p.text("%*sdo: %s", indent, "", clean(f.Do))
		}
	}
}

// examine runs every check.
func (a *app) examine(ctx context.Context, cfg *config.Config) []finding {
	m := systemd.NewManager()
	defer m.Close()
	others, st := askOthers(ctx, a)
	out := append(others, checkBoard(cfg)...)
	out = append(out, checkFirmware()...)
	out = append(out, checkNetwork(ctx, cfg, host.WhoHas, st)...)
	if c := cfg.Candidate; c != nil && c.VIP != nil {
		out = append(out, judgePacketSocket(vip.TryService(ctx), st != nil))
	}
	out = append(out, checkWatchdog(ctx, m), checkAgentUnit(ctx, m), checkUnitFiles(ctx, m), checkClock(ctx, m))
	if cfg.Voter {
		out = append(out, checkFence(cfg.Fence.Command))
	}
	out = append(out, checkHooks(hooks.DefaultDir)...)
	if cfg.Candidate == nil {
		out = append(out, checkWorker(lookHere(ctx))...)
		out = append(out, checkKubelet(ctx, kubeadm.Dir, st)...)
	}
	if cfg.Candidate == nil || st != nil && st.Removed != nil { // the host never takes over
		return out
	}
	out = append(out, checkHandOver(ctx, cfg.DataDir))
	out = append(out, checkOwners(ctx, m, cfg)...)
	cp := cfg.Candidate.ControlPlane
	for _, u := range cp.Units {
		out = append(out, checkUnit(ctx, m, u))
	}
	if !slices.ContainsFunc(others, func(f finding) bool { return f.Check == controlPlaneCheck }) { // the agent has not told it
		out = append(out, checkControlPlane(ctx, m, cfg)...)
	}
	if cp.Kind == config.KindK3s {
		out = append(out, checkK3sStart(ctx, m, cfg))
	}
	out = append(out, checkDNS(ctx, cfg, st)...)
	out = append(out, checkSpace(datastorePath(cp)))
	if v := cfg.Candidate.VIP; v != nil {
		out = append(out, checkCertificate(ctx, cp.API, v.Address.Addr().String()))
	}
	return out
}
