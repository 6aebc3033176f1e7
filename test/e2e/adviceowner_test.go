//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// An incident may cost its owner so much.
const (
	maxCommands = 3
	maxMessages = 3
)

// exitProblems ends a command that has worked, and shows a status with problems.
const exitProblems = 3

var (
	// printedCommand matches a command in backquotes, or on an indented line of its own.
	printedCommand = regexp.MustCompile("(?m)`((?:sudo|relevo|kubectl) [^`]+)`|^ +((?:sudo|kubectl|echo) .+)$")
	// onlyLooks matches commands that are not meant to change anything.
	onlyLooks = regexp.MustCompile(`^relevo |--dry-run|^kubectl.* (describe|get|logs) `)
)

// commandsIn returns the commands in a text of relevo.
func commandsIn(text string) (commands []string) {
	for _, m := range printedCommand.FindAllStringSubmatch(text, -1) {
		commands = append(commands, m[1]+m[2])
	}
	return commands
}

// commandWith returns the first command in a text that has some words, or "".
func commandWith(text, words string) string {
	for _, command := range commandsIn(text) {
		if strings.Contains(command, words) {
			return command
		}
	}
	return ""
}

// homeOwner is the owner of an adviceLab during one part of its story. The owner types only what relevo has printed.
type homeOwner struct {
	*adviceLab
	t       *testing.T
	began   time.Time
	typed   []string
	earlier int // messages
}

// part runs a subtest, unless an earlier one has not come to its end.
func (l *adviceLab) part(name string, play func(*homeOwner)) {
	ended := true // also if -run or -skip leaves it out
	l.run(name, func(t *testing.T) {
		ended = false
		o := &homeOwner{adviceLab: l, t: t, began: time.Now(), earlier: len(notificationsIn(t, &l.inbox))}
		defer o.report()
		play(o)
		ended = true
	})
	if !ended {
		l.t.FailNow()
	}
}

// incident is a part with limits on its commands and messages.
func (l *adviceLab) incident(name string, play func(*homeOwner)) {
	l.part(name, func(o *homeOwner) {
		play(o)
		if slow { // A message that comes later counts for the next incident.
			o.sleep(o.t, 4*time.Minute)
		}
		if len(o.typed) > maxCommands {
			o.t.Errorf("it took %d commands: %q", len(o.typed), o.typed)
		}
		if count := len(slices.DeleteFunc(o.messages(), isAboutZigbeeStick)); count > maxMessages {
			o.t.Errorf("it took %d messages", count)
		}
	})
}

// isAboutZigbeeStick recognizes a message of no incident: it comes some minutes after the protection, whatever happens then.
func isAboutZigbeeStick(n api.Notification) bool {
	return len(n.Problems) == 1 && n.Title == "[home] the service "+ownZigbee.String()+" would not fail over by itself"
}

func (o *homeOwner) report() {
	for _, n := range o.messages() {
		o.t.Logf("message after %.0f s: %s\n%s", n.At.Sub(o.began).Seconds(), n.Title, n.Message)
	}
	o.t.Logf("%d commands and %d messages; the screen at the end:\n%s", len(o.typed), len(o.messages()), o.screen())
	if o.t.Failed() {
		o.t.Log(o.console().must(o.t, `exec 2>&1; set +e; relevo volume; kubectl --request-timeout=10s get nodes,pods,pvc -A -o wide
kubectl --request-timeout=10s get events -A --field-selector type=Warning | tail -30; true`))
	}
}

func (o *homeOwner) screen() string {
	return o.console().must(o.t, "exec 2>&1; relevo status || true; relevo workloads || true")
}

// read waits until the screen has some words, and returns it.
func (o *homeOwner) read(words string) (screen string) {
	o.t.Helper()
	ok(o.t, hosts.Until(within(o.t, 2*time.Minute), "relevo to print "+words, func(context.Context) error {
		if screen = o.screen(); !strings.Contains(screen, words) {
			o.sleep(o.t, 2*time.Second) // The screen is costly.
			return errors.New("it does not")
		}
		return nil
	}))
	o.t.Log(screen)
	return screen
}

// enter types a command, and answers yes if relevo asks. It has to succeed at once.
func (o *homeOwner) enter(on *node, command string) string {
	o.t.Helper()
	o.typed = append(o.typed, command)
	if strings.HasPrefix(command, "sudo relevo ") {
		command += " --yes"
	}
	began := time.Now()
	out, err := on.Script(within(o.t, 8*time.Minute), "exec 2>&1; cd; export $(cat /etc/environment); "+command)
	o.t.Logf("from %.0f to %.0f s: %s$ %s\n%s", began.Sub(o.began).Seconds(), time.Since(o.began).Seconds(), on.Name, command, out)
	if exit, ended := errors.AsType[*exec.ExitError](err); !ended {
		ok(o.t, err)
	} else if exit.ExitCode() != exitProblems {
		o.t.Errorf("the advice has failed: %v", exit)
	}
	return out
}

// enterFrom types the command of a text that has some words.
func (o *homeOwner) enterFrom(on *node, text, words string) string {
	o.t.Helper()
	command := commandWith(text, words)
	if command == "" {
		o.t.Fatalf("relevo has printed no command with %q", words)
	}
	return o.enter(on, command)
}

// choose types the command on the screen that has some words. It is for decisions that only the owner can make.
func (o *homeOwner) choose(words string) string {
	o.t.Helper()
	return o.enterFrom(o.console(), o.read(words), words)
}

// follow types the first command of the advice for each service that is down, until the clients get their data.
// It types no command twice, so advice that changes nothing fails the test.
func (o *homeOwner) follow(services ...ownedService) {
	o.t.Helper()
	ok(o.t, hosts.Until(within(o.t, 4*time.Minute), "the advice to bring the services back", func(ctx context.Context) error {
		silent := o.silent(o.t, services)
		if silent == nil {
			return nil
		}
		o.sleep(o.t, time.Second) // The list is costly.
		listed, err := o.console().workloads(ctx)
		for _, s := range silent {
			w := listed[s.String()]
			err = errors.Join(err, fmt.Errorf("%s is %s (%s) after %q, and the advice is: %s", s, w.State, w.Why, o.typed, w.Do))
			if o.obey(w.Do) {
				break
			}
		}
		return err
	}))
	o.t.Logf("after %.0f s the clients of %v get their data", time.Since(o.began).Seconds(), services)
}

// obey types the first command of some advice if it is new and on the screen, and reports whether it did.
func (o *homeOwner) obey(advice string) bool {
	o.t.Helper()
	commands := slices.DeleteFunc(commandsIn(advice), onlyLooks.MatchString)
	if len(commands) == 0 || slices.Contains(o.typed, commands[0]) {
		return false
	}
	screen := o.screen()
	if !slices.Contains(commandsIn(screen), commands[0]) {
		return false
	}
	o.t.Log(screen)
	o.enter(o.console(), commands[0])
	return true
}

// waitListed waits until what relevo says of some services meets a condition, and returns its list.
func (o *homeOwner) waitListed(what string, is func(api.WorkloadStatus) bool, services ...ownedService) (listed map[string]api.WorkloadStatus) {
	o.t.Helper()
	ok(o.t, hosts.Until(within(o.t, 3*time.Minute), what, func(ctx context.Context) (err error) {
		listed, err = o.console().workloads(ctx)
		for _, s := range services {
			if w := listed[s.String()]; !is(w) {
				err = errors.Join(err, fmt.Errorf("%s: %+v", s, w))
			}
		}
		if err != nil {
			o.sleep(o.t, time.Second) // The list is costly.
		}
		return err
	}))
	return listed
}

func (o *homeOwner) subscribe() {
	o.console().must(o.t, fmt.Sprintf("relevo notify add http://%s/hook", o.webhook.Addr()))
	for _, n := range o.nodes { // whichever sends after a failover knows that it is news
		n.waitPrints(o.t, "cat /var/lib/relevo/notify-sent.json", `"term"`)
	}
}

func (o *homeOwner) messages() []api.Notification { return notificationsIn(o.t, &o.inbox)[o.earlier:] }

// waitMessage waits for the message that services are down, or that this has ended.
func (o *homeOwner) waitMessage(state api.AlertState) {
	o.t.Helper()
	if err := hosts.Until(within(o.t, 3*time.Minute), "the message that an outage "+string(state), func(context.Context) error {
		for _, n := range o.messages() {
			if slices.ContainsFunc(n.Problems, func(a api.Alert) bool { return a.Code == api.CodeWorkloadsDown && a.State == state }) {
				return nil
			}
		}
		return errors.New("it has not come")
	}); err != nil {
		o.t.Error(err)
	}
}
