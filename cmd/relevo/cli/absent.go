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

// absentLimit is the time that systemd has to answer: the message about the agent must come all the same.
const absentLimit = 2 * time.Second

// whyAbsent asks systemd why no agent answers on this host; nil = `systemctl start relevo` may help, or
// systemd does not tell.
func whyAbsent() error {
	ctx, cancel := context.WithTimeout(context.Background(), absentLimit)
	defer cancel()
	why := make(chan error, 1)
	go func() { // connecting has no limit
		m := systemd.NewManager()
		defer m.Close()
		unit, err := m.State(ctx, "relevo.service")
		if err != nil {
			why <- nil
			return
		}
		var required []systemd.State
		for _, name := range unit.Requires {
			if s, err := m.State(ctx, name); err == nil {
				required = append(required, s)
			}
		}
		why <- judgeAbsent(unit, required)
	}()
	select {
	case err := <-why:
		return err
	case <-ctx.Done():
		return nil
	}
}

// judgeAbsent does so for the state of the agent's unit, and of the units that this one requires.
func judgeAbsent(unit systemd.State, required []systemd.State) error {
	switch {
	case unit.Active == "activating" && strings.HasPrefix(unit.Sub, "auto-restart"):
		return errors.New("the agent has ended, and systemd starts it again: try again in some seconds; if it ends each time, `journalctl -u relevo -e` tells why")
	case unit.Active == "activating" && unit.Text != "":
		return fmt.Errorf("the agent is starting, and cannot answer yet. It says: %s. `journalctl -u relevo -e` tells more", unit.Text)
	case unit.Active == "activating":
		return errors.New("the agent is starting, and waits: `journalctl -u relevo -e` tells for what")
	case !unit.Down():
		return nil
	}
	for _, r := range required {
		if r.Down() {
			return fmt.Errorf("%w: it needs %s, which is %s, and `systemctl start relevo` fails as long as that cannot start; `systemctl status %[2]s` tells what is wrong, such as a missing disk", api.ErrNotRunning, r.Unit, r.Active)
		}
	}
	return nil
}
