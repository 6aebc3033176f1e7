package doctor

import (
	"context"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

func checkAgentUnit(ctx context.Context, m *systemd.Manager) api.Finding {
	f := api.Finding{Check: "relevo.service", Result: api.FindingOK, What: "systemd restarts the agent, monitors it, and runs the fence when it ends"}
	p, err := m.Show(ctx, "relevo.service", "LoadState", "UnitFileState", "ExecStopPost", "WatchdogUSec", "Restart")
	switch {
	case err != nil:
		return api.Finding{Check: f.Check, Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}
	case p["LoadState"] != "loaded":
		return api.Finding{Check: f.Check, Result: api.FindingWrong, What: "systemd cannot load it: " + p["LoadState"], Do: "install the package again"}
	case !strings.Contains(p["ExecStopPost"], "fence") || p["Restart"] != "always" || p["WatchdogUSec"] == "0":
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWrong,
			What:   "a drop-in disables the fence, the watchdog or the restart",
			Do:     "see `systemctl cat relevo.service`",
		}
	case p["UnitFileState"] != "enabled":
		return api.Finding{Check: f.Check, Result: api.FindingWrong, What: "it does not start at boot", Do: "systemctl enable relevo.service"}
	}
	return f
}

func checkUnit(ctx context.Context, m *systemd.Manager, unit string) api.Finding {
	p, err := m.Show(ctx, unit, "LoadState", "ExecCondition", "NeedDaemonReload")
	switch {
	case err != nil:
		return api.Finding{Check: unit, Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}
	case p["LoadState"] != "loaded":
		return api.Finding{
			Check:  unit,
			Result: api.FindingWrong,
			What:   "systemd cannot load this unit: " + p["LoadState"],
			Do:     "install it: this host needs it to take over",
		}
	case !strings.Contains(p["ExecCondition"], "lease held"):
		return api.Finding{
			Check:  unit,
			Result: api.FindingWrong,
			What:   "it can start without the lease: the drop-in 50-relevo.conf is missing or not loaded",
			Do:     "`systemctl restart relevo.service` writes it",
		}
	}
	return api.Finding{Check: unit, Result: api.FindingOK, What: "starts only with the lease"}
}
