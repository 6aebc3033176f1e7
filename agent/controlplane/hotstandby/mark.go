package hotstandby

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/durable"
)

// MarkPath is the file that holds the [Mark] while an API server runs on this standby's replica. It is in /run, so a
// boot removes it, as it ends the unit.
const MarkPath = "/run/relevo/hot"

// Mark tells other processes which unit runs here although the host is a standby.
type Mark struct {
	Unit string
	// StartUntil is a moment of CLOCK_BOOTTIME until which the unit may start without the lease.
	StartUntil time.Duration
}

// write replaces the file of the mark atomically.
func (m Mark) write(path string) error {
	tmp := path + ".new"
	err := os.WriteFile(tmp, fmt.Appendf(nil, "unit=%s\nstart_until=%d\n", m.Unit, int64(m.StartUntil)), 0o600)
	if err == nil {
		err = os.Rename(tmp, path)
	}
	if err != nil {
		return fmt.Errorf("note which unit may start: %w", err)
	}
	return nil
}

// ReadMark reads the file that names the unit which runs on this standby's replica. The error wraps fs.ErrNotExist if
// there is no such unit.
func ReadMark(path string) (m Mark, err error) {
	text, err := durable.ReadBounded(path, 4<<10)
	if err != nil {
		return m, err
	}
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		switch key {
		case "unit":
			m.Unit = value
		case "start_until":
			n, err := strconv.ParseInt(value, 10, 64)
			if err != nil {
				return Mark{}, fmt.Errorf("read %s: %w", path, err)
			}
			m.StartUntil = time.Duration(n)
		}
	}
	if m.Unit == "" {
		return Mark{}, fmt.Errorf("read %s: it names no unit", path)
	}
	return m, nil
}

// MayStart reports whether unit may start at now although this host has no lease. A hot standby allows that for one
// start of its API server, through the [Mark] at path.
func MayStart(path, unit string, now time.Duration) bool {
	m, err := ReadMark(path)
	return err == nil && unit == m.Unit && now < m.StartUntil
}

func removeMark(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
