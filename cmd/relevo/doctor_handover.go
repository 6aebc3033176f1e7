package main

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/systemd"
)

// checkHandOver checks whether logind delays a shutdown long enough for the master to hand over.
func checkHandOver(ctx context.Context, dataDir string) finding {
	patience, err := systemd.Patience(ctx)
	took, known := switchover.LastHandOver(dataDir)
	return judgeHandOver(patience, err, took, known)
}

func judgeHandOver(patience time.Duration, err error, took time.Duration, known bool) finding {
	f := finding{Check: "reboot of the master", Result: resultOK}
	switch {
	case err != nil:
		f.What = "logind does not delay a shutdown; systemd still waits up to 45 s for the hand-over when it stops relevo.service"
	case !known:
		f.What = fmt.Sprintf("logind waits %v for a hand-over; none was measured yet", patience)
	case took > patience:
		f.Result = resultWarning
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
