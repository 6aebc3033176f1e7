// Package lastlines hands the agent's log to relevo-log.service, which keeps its end on the disk. A journal may be in
// memory, and is then empty after a reset.
package lastlines

import (
	"log/slog"
	"os"
)

const (
	// Pending has the lines that relevo-log.service has yet to take. It is in memory, so no write waits for a disk.
	Pending = "/run/relevo/agent.log"
	// Kept has the newest lines on the disk.
	Kept = "/var/lib/relevo/agent.log"
	// KeptOlder has those before.
	KeptOlder = Kept + ".1"

	// maxPending limits the memory that lines take while the disk hangs.
	maxPending = 256 << 10
)

// Handler appends each record above the level debug to a file.
func Handler(path string) slog.Handler { return slog.NewTextHandler(appender(path), nil) }

// appender opens its file for each line, since the reader takes the file away.
type appender string

func (path appender) Write(line []byte) (int, error) {
	file, err := os.OpenFile(string(path), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || info.Size() >= maxPending {
		return len(line), err // The first lines of such trouble tell more than the last.
	}
	return file.Write(line)
}
