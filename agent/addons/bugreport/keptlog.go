package bugreport

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/lastlines"
)

// keptLog returns the agent's last lines from the disk. Unlike a journal in memory, they reach back before this boot.
func (c *collector) keptLog(context.Context) (string, error) {
	var text strings.Builder
	var errs []error
	for _, path := range []string{lastlines.KeptOlder, lastlines.Kept} {
		content, err := durable.ReadBounded(filepath.Join(c.Root, path), maxJournal)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		// A power cut may leave zeros, which the next boot's first record follows.
		for part := range strings.FieldsFuncSeq(string(content), func(r rune) bool { return r == '\n' || r == 0 }) {
			if strings.HasPrefix(part, "time=") {
				text.WriteString(c.redactRecord(part) + "\n")
			}
		}
	}
	if text.Len() == 0 {
		errs = append(errs, errors.New("this host has kept no lines in "+lastlines.Kept))
	}
	return text.String(), errors.Join(errs...)
}
