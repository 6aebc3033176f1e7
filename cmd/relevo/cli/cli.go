// Package cli is the command line of relevo.
//
// root.go has the exit codes and lists the commands; each command has a file of its own.
// A command reads flags, calls the agent (query.go, action.go) or a package below agent/, and
// prints the answer as text, JSON or YAML (printer.go, format.go). One that changes something returns
// a [Result] (change.go), and asks through [App.Dialogue] (input.go). Text from the network is
// printed through [Printer] or sanitize.Printable only, so that it cannot control the terminal.
//
// The commands of add-ons are built from what is exported here, and come in through addons.go.
package cli

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"relevo.dev/relevo/systemd"
)

// Main carries out the command line of this process, and returns the exit code.
func Main(version string, addons Addons) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	a := &App{
		Addons:  addons,
		version: version,
		stdin:   os.Stdin,
		Stdout:  systemd.Output(os.Stdout),
		Stderr:  systemd.Output(os.Stderr),
		Now:     time.Now,
		Env:     os.Getenv,
		screen:  screenOf(os.Stdout),
	}
	if program := addons.Programs[filepath.Base(os.Args[0])]; program != nil {
		return program(ctx, os.Args[1:], a)
	}
	return Run(ctx, os.Args[1:], a)
}
