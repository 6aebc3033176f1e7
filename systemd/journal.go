package systemd

import (
	"errors"

	"github.com/coreos/go-systemd/v22/journal"
)

// Journal sends an entry with its own fields to journald, so that `journalctl RELEVO_BY=ann`
// finds it. Names of fields consist of A-Z, 0-9 and _. It fails if there is no journald.
func Journal(message string, fields map[string]string) error {
	if !journal.Enabled() {
		return errors.New("journald does not run on this host")
	}
	return journal.Send(message, journal.PriNotice, fields)
}
