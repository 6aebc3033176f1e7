package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

func newConfigCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: "config", Short: "Check or show the configuration"}
	cmd.AddCommand(newConfigCheckCommand(a), newConfigShowCommand(a))
	return cmd
}

func newConfigShowCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show [FILE]",
		Short: "Show a configuration with all defaults filled in",
		Long: "Show a configuration with its drop-ins and all defaults. A comment names the file and line\n" +
			"of each value that is not a default.",
		Args: cobra.MaximumNArgs(1),
	}
	format := FormatTable
	cmd.Flags().VarP(&format, "output", "o", "table, json or yaml")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		files, err := config.ReadFiles(configPath(args))
		if err != nil {
			return err
		}
		cfg, settings, err := files.Settings()
		if err != nil {
			return config.WithHeading(err)
		}
		if format != FormatTable {
			return a.Print(format, api.Settings{Settings: settings}, nil)
		}
		_, err = fmt.Fprint(a.Stdout, cfg.Annotated(settings))
		return err
	}
	return cmd
}

// newBeforeReloadCommand returns the command that relevo.service runs before it signals the agent, which cannot tell
// systemd that it has refused the files.
func newBeforeReloadCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "before-reload [FILE]",
		Short:  "Fail if the agent would refuse to reload its configuration",
		Hidden: true,
		Args:   cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if _, err := config.LoadForAgent(configPath(args)); err != nil {
				return fmt.Errorf("nothing was reloaded: %w", config.WithHeading(err))
			}
			return nil
		},
	}
}

func configPath(args []string) string {
	if len(args) > 0 {
		return args[0]
	}
	return config.DefaultPath
}
