//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// refusals lists parts of the messages with which relevo declines a command while some state lasts.
type refusals []string

// The states that end by themselves.
var (
	whileAgentStarts = refusals{
		"the agent is not running",
		"the agent is starting",
		"the agent has ended, and systemd starts it again",
	}
	whileArbiterChanges = refusals{
		"there is no quorum, or this host cannot reach it",
		"this node is not the arbiter",
		"the arbiter is just changing",
		"the arbiter has just changed",
		"the arbiter changed meanwhile",
		"the arbiter had no time for it",
		"no majority of the voters agreed in time",
		"is not known as a member yet",
		"/v1/order on ", // The call to the former arbiter has failed.
	}
	whileMasterChanges = refusals{
		"there is no master",
		"the master does not serve at this moment",
		"`relevo status` shows whether a standby takes over",
	}
	whileStandbyCatchesUp = refusals{
		"not switched over: quorum: ",
		"not switched over: standby: ",
		"has not compared even the newest",
	}
	whileCAChanges = refusals{
		"the CA is being changed",
		"the CA was changed a moment ago",
	}
	// whileVolumeIsBusy has the refusals that meet the master's own work on a volume or an application.
	whileVolumeIsBusy = refusals{
		"relevo works on ",
		"something has changed after the plan was made",
		"the object has been modified", // Kubernetes says this of the volume's record.
		"is not yet compared with the hosts' disks",
	}
	// whileHostIsAway also covers a host whose agent is back, and whose Node takes no pods yet.
	whileHostIsAway = refusals{
		"it does not answer",
		"where it may still run, does not answer",
		"which has its data, does not answer",
		"which has the newest copy, does not answer",
		"no reachable host has the copy",
		", is not available",
		"is not available for the first copy",
		"it still counts as off",
		"its kubelet is silent",
		"its kubelet is not ready",
		"it is cordoned", // Kubernetes removes the taint a moment after `kubectl uncordon`.
	}
	// afterOutage is for a command on a volume that follows the loss, the return or the upgrade of a host.
	afterOutage = slices.Concat(whileVolumeIsBusy, whileHostIsAway, whileMasterChanges)
)

// workFailed is in the error of an order that was accepted, and whose work has failed. That is no refusal, even if the
// reason is worded like one.
const workFailed = "When that is mended, type the command again"

// repeat runs `relevo ARGS` until it succeeds, and returns all that it has printed then. Any failure other than the
// given refusals ends the test.
func (n *node) repeat(t *testing.T, args string, passing ...refusals) string {
	t.Helper()
	command := "relevo " + args
	run := func(ctx context.Context) (string, error) { return n.Script(ctx, command+" 2>&1") }
	return repeatWhileRefused(t, n.Name+"$ "+command, run, passing...)
}

// repeatWhileRefused is [node.repeat] for any way to run a command.
func repeatWhileRefused(t *testing.T, command string, run func(context.Context) (string, error), passing ...refusals) (out string) {
	t.Helper()
	var failure error
	ok(t, hosts.Until(within(t, 15*time.Minute), "`"+command+"` to be accepted", func(ctx context.Context) error {
		before := out
		out, failure = run(ctx)
		if out != before {
			t.Logf("%s\n%s", command, out)
		}
		if failure != nil && isRefusal(out, passing) {
			return fmt.Errorf("it is refused: %s", out)
		}
		return nil
	}))
	if failure != nil {
		t.Fatalf("`%s` has failed, and not with a refusal that the test expects: %v", command, failure)
	}
	return out
}

// isRefusal reports whether the output of a failed command has one of some refusals.
func isRefusal(out string, passing []refusals) bool {
	unwrapped := strings.Join(strings.Fields(out), " ")
	has := func(text string) bool { return strings.Contains(unwrapped, text) }
	return !has(workFailed) && slices.ContainsFunc(slices.Concat(passing...), has)
}

func TestIsRefusal(t *testing.T) {
	passing := []refusals{whileVolumeIsBusy, whileHostIsAway}
	for out, want := range map[string]bool{
		"Not possible: n2: its kubelet is\n  not ready: try again":                                       true,
		"Not possible: the disk of n2 has room for 1 MB, 2 are needed":                                   false,
		"relevo: there is no master: `relevo status` shows why":                                          false,
		"relevo: the copy of wiki has failed: it does not answer\nIts state now: running. " + workFailed: false,
	} {
		if got := isRefusal(out, passing); got != want {
			t.Errorf("isRefusal(%q) = %v, want %v", out, got, want)
		}
	}
}

// waitSwitchoverPossible waits until a dry run finds no obstacle. With to "" the master chooses the standby.
func (n *node) waitSwitchoverPossible(t *testing.T, to string) {
	t.Helper()
	ok(t, hosts.Until(within(t, 6*time.Minute), "a switchover to be possible", func(ctx context.Context) error {
		_, err := n.Script(ctx, "relevo switchover --dry-run"+toFlag(to)+" >&2")
		return err
	}))
}

// switchOver makes a standby the master. With to "" the master chooses it. The arbiter may change after the dry run,
// and then has not heard the standbys yet.
func (n *node) switchOver(t *testing.T, to string) {
	t.Helper()
	n.waitSwitchoverPossible(t, to)
	n.repeat(t, "switchover --wait 4m"+toFlag(to), whileStandbyCatchesUp)
}

func toFlag(host string) string {
	if host == "" {
		return ""
	}
	return " --to " + host
}

// resume ends a pause.
func (n *node) resume(t *testing.T) {
	t.Helper()
	n.repeat(t, "resume", whileAgentStarts, whileArbiterChanges)
}
