package cli

import (
	"context"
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
			RunE: func(cmd *cobra.Command, args []string) error { return a.checkConfig(cmd.Context(), configPath(args)) },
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

// checkConfig carries out `relevo config check`: it validates the file at path, in itself and against this host.
func (a *App) checkConfig(ctx context.Context, path string) error {
	cfg, err := config.LoadForPeople(path)
	if err != nil {
		return err
	}
	// A file for another host need not fit this host's network.
	if hostname, _ := os.Hostname(); path == config.DefaultPath || cfg.Node == hostname {
		if err := setup.OutsideVIP(cfg, host.SurveyNetwork); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	remark, err := explainHostCheck(path, agent.CheckHost(ctx, cfg))
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Stdout, "%s: OK\n%s", path, remark)
	return nil
}

// explainHostCheck turns the result of [agent.CheckHost] for the file at path into an error or a remark. Only the
// agent's own file can fail: any other may be meant for another host.
func explainHostCheck(path string, checkErr error) (remark string, err error) {
	isAgentsFile := path == config.DefaultPath
	inNoCluster := errors.Is(checkErr, fs.ErrNotExist)
	switch {
	case checkErr == nil:
		return "", nil
	case errors.Is(checkErr, fs.ErrPermission):
		return "Only root can check whether the agent of this host can start with it.\n", nil
	case inNoCluster && !isAgentsFile:
		return "", nil
	case isAgentsFile && !inNoCluster:
		return "", fmt.Errorf("the agent cannot start with %s: %w", path, checkErr)
	}
	return fmt.Sprintf("The agent of this host could not start with it: %s.\n", sanitize.Printable(checkErr.Error())), nil
}

func configPath(args []string) string {
	if len(args) > 0 {
		return args[0]
	}
	return config.DefaultPath
}
