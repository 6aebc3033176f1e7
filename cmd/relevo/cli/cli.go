// Package cli is the command line of relevo.
//
// root.go has the exit codes and lists the commands; each command has a file of its own.
// A command reads flags, calls the agent (ask.go, order.go) or a package below agent/, and
// prints the answer as a page, JSON or YAML (page.go, format.go). Text from the network is
// printed through page or sanitize.Printable only, so that it cannot control the terminal.
package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Run carries out the command line of this process, and returns the exit code.
func Run(version string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	a := &app{
		version: version,
		stdin:   os.Stdin,
		stdout:  os.Stdout,
		stderr:  os.Stderr,
		now:     time.Now,
		env:     os.Getenv,
		screen:  terminal(os.Stdout),
	}
	if calledAs(os.Args[0], avahiPS) {
		return runAvahiPS(ctx, os.Args[1:], a, "")
	}
	return run(ctx, os.Args[1:], a)
}
