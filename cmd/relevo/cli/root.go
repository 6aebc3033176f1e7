package cli

import (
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
	exitOK       = 0
	exitError    = 1
	exitUsage    = 2 // the command line is wrong; nothing was done
	exitDegraded = 3 // the command worked, and found problems
	// exitData (EX_DATAERR) keeps systemd from restarting a service that fails until a person
	// has corrected something: the unit files list it in RestartPreventExitStatus=.
	exitData = 65
)

// app holds what the commands use of the process: streams, clock, environment, terminal. Tests
// replace them.
type app struct {
	version        string
	stdout, stderr io.Writer
	now            func() time.Time
	env            func(string) string
	screen         *screen // nil if stdout is no terminal
	stdin          *os.File
	tick           time.Duration // how often top refreshes; 0 = topEvery; set by tests

	agent   *api.Client // the last that was asked; it knows the cluster's time
	socket  string
	context string // an access file for a remote cluster; "" = use the socket
	started bool   // a command has started: errors from now on are not usage errors
	code    int    // exit code of a command that ends without an error
}

// run executes one command line and returns the exit code.
func run(ctx context.Context, args []string, a *app) int {
	root := newRootCommand(a)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		a.complete(root)
	}
	root.SetArgs(append([]string{}, args...)) // nil would mean os.Args to cobra
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.SetContext(ctx)
	cmd, err := root.ExecuteC()
	switch {
	case err == nil:
		return a.code
	case !a.started:
		usage := ""
		if !cmd.HasSubCommands() {
			usage = "Usage: " + cmd.UseLine() + "\n"
		}
		fmt.Fprintf(a.stderr, "relevo: %s\n%sSee `%s --help`.\n", sanitize.PrintableLines(err.Error()), usage, cmd.CommandPath())
		return exitUsage
	case errors.Is(err, api.ErrNotRunning) && a.socket == config.DefaultSocket:
		err = notRunning(err, config.DefaultPath)
	}
	fmt.Fprintf(a.stderr, "relevo: %s\n", sanitize.PrintableLines(err.Error())) // it may hold text from the network
	return exitCode(err)
}

// exitCode returns the exit code for an error. The exit code of another program inside err, such
// as systemctl's, does not count: scripts would take it for one of ours.
func exitCode(err error) int {
	if errors.As(err, &permanentError{}) {
		return exitData
	}
	return exitError
}

// notRunning explains why no agent answers. Without a configuration the agent's unit does not
// start, so the advice to start it would not help.
func notRunning(err error, configuration string) error {
	const advice = "`sudo relevo init` creates a cluster, `sudo relevo join TOKEN` joins one"
	_, statErr := os.Stat(configuration)
	switch {
	case errors.Is(statErr, fs.ErrNotExist):
		return errors.New("this host is not in a cluster yet: " + advice)
	case statErr != nil: // only root and the group relevo may look into the folder
		return fmt.Errorf("%w; if this host is not in a cluster yet, %s", err, advice)
	}
	return err
}

// permanentError marks an error that a restart cannot cure: a person has to correct something.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

func newRootCommand(a *app) *cobra.Command {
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
	socket := a.env("RELEVO_SOCKET")
	if socket == "" {
		socket = config.DefaultSocket
	}
	root.PersistentFlags().StringVar(&a.socket, "socket", socket, "`path` of the agent's socket; also $RELEVO_SOCKET")
	root.PersistentFlags().StringVar(&a.context, "context", a.env("RELEVO_CONTEXT"), "credential `file` from `relevo access create`, to reach a cluster over the network; also $RELEVO_CONTEXT")
	// A command that asks has its own --yes in the place of this one, so scripts need not know which commands ask.
	root.PersistentFlags().BoolP("yes", "y", false, "do not ask; a command without questions ignores it")

	for _, g := range []struct {
		id, title string
		cmds      []*cobra.Command
	}{
		{"look", "Inspect the cluster:", []*cobra.Command{newStatusCommand(a), newWorkloadsCommand(a), newMembersCommand(a), newServicesCommand(a), newHealthCommand(a), newTopCommand(a), newHistoryCommand(a), newExplainCommand(a), newWebCommand(a), newNotifyCommand(a)}},
		{"master", "Move the master, and pause failover for maintenance:", append([]*cobra.Command{newSwitchoverCommand(a)}, newOrderCommands(a, masterOrders)...)},
		{"hosts", "Create a cluster, add and remove hosts:", append([]*cobra.Command{newInitCommand(a), newTokenCommand(a), newJoinCommand(), newInviteCommand(a), newRenameCommand(a)}, newOrderCommands(a, hostOrders)...)},
		{"deploy", "Install Kubernetes and applications:", []*cobra.Command{newDeployCommand(a), newAppCommand(a), newVolumeCommand(a)}},
		{"update", "Maintain the hosts:", []*cobra.Command{newUpdateCommand(a), newRebootCommand(a), newPoweroffCommand(a), newUpgradeCommand(a), newVIPCommand(a)}},
		{"backup", "Back up and restore:", []*cobra.Command{newBackupCommand(a), newRestoreCommand(a)}},
		{"domains", "Share services with other clusters:", []*cobra.Command{newDomainCommand(a)}},
		{"repair", "Find problems, check the replicas, recover:", []*cobra.Command{newDoctorCommand(a), newReplicaCommand(a), newRehearseCommand(a), newDiffLostCommand(a), newRecoverCommand(a)}},
		{"keys", "Manage access and keys:", []*cobra.Command{newAccessCommand(a), newRotateCommand(a), newKubernetesCommand(a)}},
		{"tool", "Configuration, version and help:", []*cobra.Command{newConfigCommand(a), newVersionCommand(a)}},
		{"systemd", "Started by systemd:", []*cobra.Command{newAgentCommand(a), newFirstbootCommand(a), newLeaseCommand(), newFenceCommand()}},
	} {
		root.AddGroup(&cobra.Group{ID: g.id, Title: g.title})
		for _, c := range g.cmds {
			c.GroupID = g.id
			root.AddCommand(c)
		}
	}
	root.AddCommand(newRehearsalCommand(), newPacketSocketCommand(a), newStayWorkerCommand(), newStepCommand(a), newAppPipeCommand(a), newStaticPodsCommand(a), newRemovalCommand(a), newManCommand(a))
	root.SetHelpCommandGroupID("tool")
	root.SetCompletionCommandGroupID("tool")
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	if c, _, err := root.Find([]string{"completion"}); err == nil {
		c.Short = "Print the completions for bash, zsh or fish, which the package installs"
		c.Long = c.Short + "."
	}
	root.SetFlagErrorFunc(explainFlag)
	addExamples(root, examples())
	a.prepare(root)
	if help, _, err := root.Find([]string{"help"}); err == nil {
		help.Args = func(_ *cobra.Command, args []string) error {
			cmd, rest, err := root.Find(args)
			if err != nil || !cmd.HasSubCommands() {
				return err
			}
			return unknownCommand(cmd, rest)
		}
	}
	return root
}

func init() {
	cobra.EnableCommandSorting = false // what people need most comes first
}

// prepare makes every command from cmd down check its arguments, and set a.started when it starts.
func (a *app) prepare(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		a.prepare(c)
	}
	if cmd.Runnable() {
		checkArguments(cmd)
	} else {
		cmd.Args = unknownCommand
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	if f := cmd.RunE; f != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			a.started = true
			return f(cmd, args)
		}
	}
	if f := cmd.Run; f != nil && cmd.RunE == nil {
		cmd.Run = func(cmd *cobra.Command, args []string) {
			a.started = true
			f(cmd, args)
		}
	}
}
