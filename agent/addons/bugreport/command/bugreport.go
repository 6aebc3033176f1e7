// Package command has `relevo bugreport`.
package command

import (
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
  sudo relevo bugreport /run   # if the disk is full or read-only`,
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
		directory := "."
		if len(args) > 0 {
			directory = args[0]
		}
		return writeReport(a, cmd, *configPath, directory)
	}
	return cmd
}

func writeReport(a *cli.App, cmd *cobra.Command, configPath, directory string) error {
	hostname, _ := os.Hostname() // The name of the archive can do without it.
	name := "relevo-bugreport-" + hostname + a.Now().Format("-20060102-150405") + bugreport.Extension
	path, err := filepath.Abs(filepath.Join(directory, name))
	if err != nil {
		return fmt.Errorf("find the current directory: %w; name another one, as in `sudo relevo bugreport /run`", err)
	}
	client, err := a.Client()
	if err != nil {
		return err
	}
	defer client.Close()

	fmt.Fprintln(a.Stderr, "Collecting, for at most a minute ...")
	ctx := cmd.Context()
	files := bugreport.Collect(ctx, bugreport.Sources{
		Version:    a.Version(),
		ConfigPath: configPath,
		Agent:      client,
		Root:       "/",
		Doctor:     doctor.Examine,
	})
	if ctx.Err() != nil {
		return errors.New("interrupted, and no report was written: run `sudo relevo bugreport` again")
	}
	owner := bugreport.Owner{UID: parseID(a.Env("SUDO_UID")), GID: parseID(a.Env("SUDO_GID"))}
	if err := bugreport.Save(ctx, path, owner, files); err != nil {
		return err
	}
	printSummary(a, path, files)
	return nil
}

// parseID returns a user or group ID that sudo has set, or -1 without sudo.
func parseID(text string) int {
	id, err := strconv.Atoi(text)
	if err != nil {
		return -1
	}
	return id
}

func printSummary(a *cli.App, path string, files []bugreport.File) {
	fmt.Fprintf(a.Stdout, "Wrote %s\n\n%s\n", path, bugreport.Contents)
	var incomplete []string
	for _, file := range files {
		if file.Missing != "" {
			incomplete = append(incomplete, file.Name)
		}
	}
	if len(incomplete) > 0 {
		fmt.Fprintf(a.Stdout, "Missing or incomplete: %s. Its README.txt says why.\n\n", strings.Join(incomplete, ", "))
	}
	fmt.Fprintf(a.Stdout, "Nothing was sent anywhere. Read it with\n  tar -xzOf '%s' | less\n", path)
	fmt.Fprintln(a.Stdout, "Then attach it to an issue, and say what you did and what you expected.")
	fmt.Fprintln(a.Stdout, "If the fault involves other hosts, make a report on each of them too.")
}
