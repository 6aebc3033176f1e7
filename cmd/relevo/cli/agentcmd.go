package cli

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

func newAgentCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Run the agent of this host",
		Long: "Run the agent of this host until it is stopped. systemd does this with\n" +
			"relevo.service; each host runs one agent.\n\n" +
			"Exit code 65: the configuration is not valid, or this host is not in a cluster yet.\n" +
			"systemd does not restart the agent then: correct the problem and start it yourself.",
		Args: cobra.NoArgs,
	}
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		k := keptConfig{path: *path, clock: leasefile.Boottime}
		if *path == config.DefaultPath { // the agent of this host, not one of `make demo`
			k.dir = filepath.Dir(leasefile.DefaultPath)
		}
		cfg, instead, err := k.load()
		var invalid *config.Error
		if errors.As(err, &invalid) && !invalid.Passing && !k.other { // a restart would not help
			return Permanent(err)
		}
		if err != nil {
			return err
		}
		var level slog.LevelVar
		level.Set(cfg.Log.Level)
		journal := a.UnderJournal()
		log := NewLogger(a.Stderr, &level, journal)
		opts := agent.Options{Version: a.version, Log: log, ConfigPath: *path, Level: &level, Runs: k.runs, Addons: a.Addons.Components}
		if instead {
			log.Error("the agent cannot start with its configuration file and uses the last one that worked, to keep its control plane running; the message before this one gives the reason: correct the file and restart the agent", "file", *path)
		}
		if journal {
			opts.Journal = systemd.Journal
		}
		hup := make(chan os.Signal, 1)
		signal.Notify(hup, syscall.SIGHUP)
		defer signal.Stop(hup)
		opts.Reload = hup
		err = k.ended(agent.Run(cmd.Context(), cfg, opts))
		if err == nil {
			return nil
		}
		if _, loadErr := peer.Load(cfg.Peer.PKIDir); errors.Is(loadErr, fs.ErrNotExist) || errors.Is(err, agent.ErrInMemory) { // not in a cluster yet, or it cannot be
			return Permanent(err)
		}
		return err
	}
	return cmd
}
