package cli

import (
	"context"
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
	"relevo.dev/relevo/agent/util/lastlines"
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
		// The other commands would be a fifth of what each garbage collection of an idle agent scans.
		cmd.Root().ResetCommands()
		return a.runAgent(cmd.Context(), *path)
	}
	return cmd
}

// runAgent runs this host's agent with the configuration file at path, until ctx ends. It marks an error that a
// restart cannot cure as [Permanent].
func (a *App) runAgent(ctx context.Context, path string) error {
	fallback := configFallback{path: path, clock: leasefile.Boottime}
	if path == config.DefaultPath { // the agent of this host, not one of `make demo`
		fallback.dir = filepath.Dir(leasefile.DefaultPath)
	}
	cfg, fellBack, err := fallback.load()
	var invalid *config.Error
	needsPerson := (errors.As(err, &invalid) && !invalid.Passing) || errors.Is(err, config.ErrRoleLost)
	if needsPerson && !fallback.canFallBack {
		return Permanent(err)
	}
	if err != nil {
		return err
	}
	var level slog.LevelVar
	level.Set(cfg.Log.Level)
	log := NewLogger(a.Stderr, &level, a.UnderJournal())
	if fallback.dir != "" {
		log = slog.New(slog.NewMultiHandler(lastlines.Handler(lastlines.Pending), log.Handler()))
	}
	if fellBack {
		log.Error("the agent cannot start with its configuration file and uses the last one that worked, to keep its role; "+
			"the message before this one gives the reason: correct the file and restart the agent", "file", path)
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	opts := agent.Options{
		Version:    a.version,
		Log:        log,
		ConfigPath: path,
		Reload:     hangups,
		Level:      &level,
		Runs:       fallback.recordStart,
		Addons:     a.Addons.Components,
	}
	if a.UnderJournal() {
		opts.Journal = systemd.Journal
	}
	err = fallback.recordFailure(agent.Run(ctx, cfg, opts))
	if err == nil {
		return nil
	}
	_, identityErr := peer.Load(cfg.Peer.PKIDir)
	inNoCluster := errors.Is(identityErr, fs.ErrNotExist)
	if inNoCluster || errors.Is(err, agent.ErrInMemory) {
		return Permanent(err)
	}
	return err
}
