package doctor

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/systemd"
)

// checkHandOver checks whether logind delays a shutdown long enough for the master to hand over.
func checkHandOver(ctx context.Context, dataDir string) api.Finding {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	patience, err := systemd.Patience(ctx)
	took, known := mastership.LastHandOver(dataDir)
	return judgeHandOver(patience, err, took, known)
}

func judgeHandOver(patience time.Duration, err error, took time.Duration, known bool) api.Finding {
	f := api.Finding{Check: "reboot of the master", Result: api.FindingOK}
	switch {
	case err != nil:
		f.Result = api.FindingUnknown
		f.What = "cannot check whether logind delays a shutdown: " + err.Error()
		f.Do = "see `systemctl status systemd-logind dbus`; without it, systemd still waits up to 45 s for the hand-over when it stops relevo.service"
	case !known:
		f.What = fmt.Sprintf("logind waits %v for a hand-over; none was measured yet", patience)
	case took > patience:
		f.Result = api.FindingWarning
		f.What = fmt.Sprintf("the last hand-over took %v, but logind waits only %v: after that everything is stopped at once, also what the hand-over needs", took.Round(10*time.Millisecond), patience)
		// The drop-in with the last name wins, and that of unattended-upgrades is
		// unattended-upgrades-logind-maxdelay.conf.
		f.Do = dropIn("logind.conf.d/zz-relevo.conf", fmt.Sprintf("[Login]\\nInhibitDelayMaxSec=%d\\n", int((2*took).Seconds())+1)) + " && sudo systemctl kill -s HUP systemd-logind"
	default:
		f.What = fmt.Sprintf("the last hand-over took %v, logind waits %v", took.Round(10*time.Millisecond), patience)
	}
	return f
}

// dropIn returns the command that writes a drop-in below /etc/systemd. text is for printf.
func dropIn(name, text string) string {
	return fmt.Sprintf("printf '%s' | sudo install -D -m 644 /dev/stdin /etc/systemd/%s", text, name)
}
