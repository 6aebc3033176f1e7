package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
)

func newConfigCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{Use: "config", Short: "Check or show the configuration"}
	cmd.AddCommand(
		&cobra.Command{
			Use:   "check [FILE]",
			Short: "Validate a configuration file",
			Long: "Validate a configuration file, and print each error with line and column. As root also\n" +
				"check whether the agent of this host can start with it: it may name another host, or an\n" +
				"interface that is missing. Nothing is changed, and the agent need not run. The default\n" +
				"FILE is " + config.DefaultPath + ".",
			Args: cobra.MaximumNArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				path := configPath(args)
				c, err := config.LoadForPeople(path)
				if err != nil {
					return err
				}
				// A file for another host can be checked here, too.
				if name, _ := os.Hostname(); path == config.DefaultPath || c.Node == name {
					if err := setup.OutsideVIP(c, host.Survey); err != nil {
						return fmt.Errorf("%s: %w", path, err)
					}
				}
				note, err := judgeHere(path, agent.CheckHost(cmd.Context(), c))
				if err != nil {
					return err
				}
				fmt.Fprintf(a.Stdout, "%s: OK\n%s", path, note)
				return nil
			},
		},
		&cobra.Command{
			Use:   "show [FILE]",
			Short: "Show a configuration with all defaults filled in",
			Args:  cobra.MaximumNArgs(1),
			RunE: func(_ *cobra.Command, args []string) error {
				c, err := config.LoadForPeople(configPath(args))
				if err != nil {
					return err
				}
				fmt.Fprint(a.Stdout, c.YAML())
				return nil
			},
		})
	return cmd
}

// judgeHere turns the reason why this host's agent could not start with a configuration into an error, if
// it is the agent's own one. Another file may be meant for another host, so that a note says it.
func judgeHere(path string, why error) (note string, err error) {
	own := path == config.DefaultPath
	switch {
	case why == nil:
		return "", nil
	case errors.Is(why, fs.ErrPermission):
		return "Only root can check whether the agent of this host can start with it.\n", nil
	case errors.Is(why, fs.ErrNotExist) && !own:
		return "", nil // a host without a cluster
	case own && !errors.Is(why, fs.ErrNotExist):
		return "", fmt.Errorf("the agent cannot start with %s: %w", path, why)
	}
	return fmt.Sprintf("The agent of this host could not start with it: %s.\n", sanitize.Printable(why.Error())), nil
}

func configPath(args []string) string {
	if len(args) > 0 {
		return args[0]
	}
	return config.DefaultPath
}
