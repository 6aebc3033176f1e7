// Package program runs other programs.
package program

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Run runs a program with at least one argument, and returns its output. Its error has the last line of the output.
func Run(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		lastLine := text[strings.LastIndex(text, "\n")+1:]
		return text, fmt.Errorf("%s %s: %w: %.300s", filepath.Base(name), args[0], err, lastLine)
	}
	return text, nil
}
