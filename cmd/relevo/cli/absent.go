package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

// diagnosisTimeout limits the wait for systemd, so that the error about the absent agent is printed in any case.
const diagnosisTimeout = 2 * time.Second

// diagnoseAbsentAgent asks systemd why no agent answers on this host, and returns the reason. It returns nil if
// `systemctl start relevo` may help, or if systemd does not answer.
func diagnoseAbsentAgent() error {
	ctx, cancel := context.WithTimeout(context.Background(), diagnosisTimeout)
	defer cancel()
	diagnosis := make(chan error, 1)
	go func() { diagnosis <- inspectAgentUnit(ctx) }() // Connecting to systemd has no timeout.
	select {
	case err := <-diagnosis:
		return err
	case <-ctx.Done():
		return nil
	}
}

// inspectAgentUnit reads the states of relevo.service and the units that it requires, and returns what
// explainUnitStates makes of them. It returns nil if the state of relevo.service cannot be read.
func inspectAgentUnit(ctx context.Context) error {
	manager := systemd.NewManager()
	defer manager.Close()
	unit, err := manager.State(ctx, "relevo.service")
	if err != nil {
		return nil
	}
	var required []systemd.State
	for _, name := range unit.Requires {
		if state, err := manager.State(ctx, name); err == nil {
			required = append(required, state)
		}
	}
	return explainUnitStates(unit, required)
}

// explainUnitStates returns why the agent does not answer, given the states of its unit and of the units that it
// requires. It returns nil if they do not explain it.
func explainUnitStates(unit systemd.State, required []systemd.State) error {
	switch {
	case unit.Active == "activating" && strings.HasPrefix(unit.Sub, "auto-restart"):
		return errors.New("the agent has ended, and systemd starts it again: try again in some seconds; " +
			"if it ends each time, `journalctl -u relevo -e` tells why")
	case unit.Active == "activating" && unit.Text != "":
		return fmt.Errorf("the agent is starting, and cannot answer yet. It says: %s. `journalctl -u relevo -e` tells more", unit.Text)
	case unit.Active == "activating":
		return errors.New("the agent is starting, and waits: `journalctl -u relevo -e` tells for what")
	case !unit.Down():
		return nil
	}
	for _, dependency := range required {
		if dependency.Down() {
			return fmt.Errorf("%w: it needs %s, which is %s, and `systemctl start relevo` fails as long as that cannot start; "+
				"`systemctl status %[2]s` tells what is wrong, such as a missing disk",
				api.ErrNotRunning, dependency.Unit, dependency.Active)
		}
	}
	return nil
}
