package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Exit codes. Scripts rely on them.
const (
	ExitOK       = 0
	ExitError    = 1
	ExitUsage    = 2 // the command line is wrong; nothing was done
	ExitDegraded = 3 // the command worked, and found problems
	// ExitData (EX_DATAERR) keeps systemd from restarting a service that fails until a person
	// has corrected something: the unit files list it in RestartPreventExitStatus=.
	ExitData = 65
)

// App holds what the commands use of the process: streams, clock, environment, terminal. Tests
// replace them.
type App struct {
	Addons         Addons
	version        string
	Stdout, Stderr io.Writer
	Now            func() time.Time
	Env            func(string) string
	screen         *screen // nil if stdout is no terminal
	stdin          *os.File
	topInterval    time.Duration // how often top refreshes; 0 = defaultTopInterval; set by tests

	// Connect replaces the socket in tests whose agents have none.
	Connect func() *api.Client

	format  Format      // --output of a command that changes something
	client  *api.Client // see [App.Client]; nil = the command has not needed it
	Socket  string
	Context string // a credential file for a remote cluster; "" = use the socket
	started bool   // a command has started: errors from now on are not usage errors
	Code    int    // exit code of a command that ends without an error
}

// Run executes one command line and returns the exit code.
func Run(ctx context.Context, args []string, a *App) int {
	root := NewRootCommand(a)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		a.registerCompletions(root)
	}
	root.SetArgs(append([]string{}, args...)) // nil would mean os.Args to cobra
	if a.stdin != nil {
		root.SetIn(a.stdin)
	}
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	root.SetContext(ctx)
	cmd, err := root.ExecuteC()
	if a.client != nil {
		a.client.Close()
		a.client = nil
	}
	switch {
	case err == nil:
		return a.Code
	case !a.started:
		usage := ""
		if !cmd.HasSubCommands() {
			usage = "Usage: " + cmd.UseLine() + "\n"
		}
		fmt.Fprintf(a.Stderr, "relevo: %s\n%sSee `%s --help`.\n", sanitize.PrintableLines(err.Error()), usage, cmd.CommandPath())
		return ExitUsage
	case errors.Is(err, api.ErrNotRunning) && a.Socket == config.DefaultSocket:
		err = explainNotRunning(err, config.DefaultPath)
	}
	fmt.Fprintf(a.Stderr, "relevo: %s\n", sanitize.PrintableLines(err.Error())) // it may hold text from the network
	return exitCode(err)
}

// exitCode returns the exit code for an error. The exit code of another program inside err, such
// as systemctl's, does not count: scripts would take it for one of ours.
func exitCode(err error) int {
	if errors.As(err, &permanentError{}) {
		return ExitData
	}
	return ExitError
}

// explainNotRunning adapts the error that no agent answers to a host that may have no configuration file. The agent's
// unit does not start without one, so the advice to start it would not help.
func explainNotRunning(err error, path string) error {
	const advice = "`sudo relevo init` creates a cluster, `sudo relevo join TOKEN` joins one"
	_, statErr := os.Stat(path)
	switch {
	case errors.Is(statErr, fs.ErrNotExist):
		return errors.New("this host is not in a cluster yet: " + advice)
	case statErr != nil: // only root and the group relevo may look into the directory
		return fmt.Errorf("%w; if this host is not in a cluster yet, %s", err, advice)
	}
	return err
}

// permanentError marks an error that a restart cannot cure: a person has to correct something.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent marks err so that the command ends with [ExitData].
func Permanent(err error) error { return permanentError{err} }

// NewRootCommand returns the tree of all commands.
func NewRootCommand(a *App) *cobra.Command {
	root := &cobra.Command{
		Use:   "relevo",
		Short: "High availability for a single Kubernetes master",
		Long: "relevo adds high availability to a Kubernetes cluster with a single master. Standbys keep\n" +
			"a replica of the datastore. When the master fails, one takes over with its virtual IP. A\n" +
			"quorum lease and fencing prevent split brain.\n\n" +
			"Create a cluster with `sudo relevo init` on the master. `relevo status` shows problems and\n" +
			"their fixes. Exit codes: 0 success, 1 error, 2 usage error, 3 problems found.",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	socket := cmp.Or(a.Env("RELEVO_SOCKET"), config.DefaultSocket)
	root.PersistentFlags().StringVar(&a.Socket, "socket", socket, "`path` of the agent's socket; also $RELEVO_SOCKET")
	root.PersistentFlags().StringVar(&a.Context, "context", a.Env("RELEVO_CONTEXT"),
		"credential `file` from `relevo access create`, to reach a cluster over the network; also $RELEVO_CONTEXT")
	// Every command accepts --yes, so scripts need not know which ones prompt. Those that do override this flag.
	root.PersistentFlags().BoolP("yes", "y", false, "do not ask; a command without questions ignores it")

	groups := coreGroups(a)
	if a.Addons.Commands != nil {
		for _, g := range a.Addons.Commands(a) {
			groups = insertGroup(groups, g)
		}
	}
	for _, g := range groups {
		if g.ID != "" {
			root.AddGroup(&cobra.Group{ID: g.ID, Title: g.Title})
		}
		for _, c := range g.Commands {
			c.GroupID = g.ID
			root.AddCommand(c)
		}
	}
	addHelp(root)
	root.SetFlagErrorFunc(explainFlagError)
	addExamples(root, AllExamples(a.Addons))
	a.prepareCommands(root)
	return root
}

// coreGroups returns the commands of the core, in the order of the help. The last group holds the hidden ones.
func coreGroups(a *App) []Group {
	return []Group{
		{ID: "start", Title: "Create a cluster, and add hosts:", Commands: []*cobra.Command{
			newInitCommand(a), newTokenCommand(a), newJoinCommand(a), newInviteCommand(a),
		}},
		{ID: "look", Title: "Inspect the cluster:", Commands: []*cobra.Command{
			newStatusCommand(a), newMembersCommand(a), newServicesCommand(a), newHealthCommand(a), newTopCommand(a),
			newHistoryCommand(a), newExplainCommand(a),
		}},
		{ID: "master", Title: "Move the master, and pause failover for maintenance:", Commands: append([]*cobra.Command{
			newSwitchoverCommand(a),
		}, newActionCommands(a, masterActions)...)},
		{ID: "hosts", Title: "Rename and remove hosts:", Commands: append([]*cobra.Command{
			newRenameCommand(a),
		}, newActionCommands(a, hostActions)...)},
		{ID: "repair", Title: "Find problems, check the replicas, recover:", Commands: []*cobra.Command{
			newDoctorCommand(a), newReplicaCommand(a), newRehearseCommand(a), newDiffLostCommand(a), newRecoverCommand(a),
		}},
		{ID: "keys", Title: "Manage access and keys:", Commands: []*cobra.Command{
			newAccessCommand(a), newRotateCommand(a), newPromoteCommand(a), newDemoteCommand(a), newRestrictCommand(a), newKubernetesCommand(a),
		}},
		{ID: "tool", Title: "Configuration, version and help:", Commands: []*cobra.Command{newConfigCommand(a), newVersionCommand(a)}},
		{ID: "systemd", Title: "Started by systemd:", Commands: []*cobra.Command{
			newAgentCommand(a), newFirstbootCommand(a), newLeaseCommand(), newFenceCommand(),
		}},
		{Commands: []*cobra.Command{
			newRehearsalCommand(), newPacketSocketCommand(a), newStayWorkerCommand(), newStaticPodsCommand(a),
			newRemovalCommand(a), newBeforeReloadCommand(), newManCommand(a),
		}},
	}
}

// prepareCommands wraps cmd and its subcommands, so that each checks its arguments, and sets a.started when it runs.
// A command that only groups others prints its help.
func (a *App) prepareCommands(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		a.prepareCommands(c)
	}
	if cmd.Runnable() {
		addArgumentCheck(cmd)
	} else {
		cmd.Args = UnknownCommand
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			a.started = true
			return run(cmd, args)
		}
	}
	if run := cmd.Run; run != nil && cmd.RunE == nil {
		cmd.Run = func(cmd *cobra.Command, args []string) {
			a.started = true
			run(cmd, args)
		}
	}
}
