// Package command has `relevo bugreport`.
package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/addons/bugreport"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/status/doctor"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// Examples returns the examples in the help of the command.
func Examples() map[string]string {
	return map[string]string{
		"relevo bugreport": `
  sudo relevo bugreport
  sudo relevo bugreport /run   # if the disk is full, read-only or hangs`,
	}
}

// NewBugreportCommand returns `relevo bugreport`.
func NewBugreportCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bugreport [DIRECTORY]",
		Short: "Write an archive about this host to attach to a bug report",
		Long: "Write an archive about this host into DIRECTORY, by default the current one. This takes\n" +
			"at most a minute, needs neither an agent nor a quorum, and uploads nothing.\n\n" +
			strings.TrimSpace(bugreport.Contents),
		Args: cobra.MaximumNArgs(1),
	}
	configPath := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if a.Context != "" {
			return errors.New("a bug report describes the host on which it is made: run `sudo relevo bugreport` there, without --context")
		}
		if os.Geteuid() != 0 {
			return errors.New("only root can read all that a bug report needs: run `sudo relevo bugreport`")
		}
		if path := a.Env(workerVariable); path != "" {
			return work(cmd.Context(), a, *configPath, path)
		}
		directory := "."
		if len(args) > 0 {
			directory = args[0]
		}
		return report(cmd.Context(), a, directory)
	}
	return cmd
}

// report has a worker write an archive into directory, and tells the user what to do with it.
func report(ctx context.Context, a *cli.App, directory string) error {
	hostname, _ := os.Hostname() // The name of the archive can do without it.
	name := "relevo-bugreport-" + hostname + a.Now().Format("-20060102-150405") + bugreport.Extension
	path, err := filepath.Abs(filepath.Join(directory, name))
	if err != nil {
		return fmt.Errorf("find the current directory: %w; name another one, as in `sudo relevo bugreport /run`", err)
	}
	fmt.Fprintln(a.Stderr, "Collecting, for at most a minute ...")
	incomplete, err := runWorker(ctx, path, a.Stderr)
	if err != nil {
		return err
	}
	printSummary(a, path, incomplete)
	return nil
}

// writeArchive writes a report to path, and returns the names of its files that are missing or incomplete.
func writeArchive(ctx context.Context, a *cli.App, configPath, path string) (incomplete []string, err error) {
	files := bugreport.Collect(ctx, bugreport.Sources{
		Version:    a.Version(),
		ConfigPath: configPath,
		Agent:      a.Client(),
		Root:       "/",
		Doctor:     doctor.Examine,
	})
	if ctx.Err() != nil {
		return nil, errInterrupted
	}
	for _, file := range files {
		if file.Missing != "" {
			incomplete = append(incomplete, file.Name)
		}
	}
	owner := bugreport.Owner{UID: parseID(a.Env("SUDO_UID")), GID: parseID(a.Env("SUDO_GID"))}
	return incomplete, bugreport.Save(ctx, path, owner, files)
}

// parseID returns a user or group ID that sudo has set, or -1 without sudo.
func parseID(text string) int {
	id, err := strconv.Atoi(text)
	if err != nil {
		return -1
	}
	return id
}

func printSummary(a *cli.App, path string, incomplete []string) {
	fmt.Fprintf(a.Stdout, "Wrote %s\n\n%s\n", path, bugreport.Contents)
	if len(incomplete) > 0 {
		fmt.Fprintf(a.Stdout, "Missing or incomplete: %s. Its README.txt says why.\n\n", strings.Join(incomplete, ", "))
	}
	fmt.Fprintf(a.Stdout, "Nothing was sent anywhere. Read it with\n  tar -xzOf '%s' | less\n", path)
	fmt.Fprintln(a.Stdout, "Then attach it to an issue, and say what you did and what you expected.")
	fmt.Fprintln(a.Stdout, "If the fault involves other hosts, make a report on each of them too.")
}
