package bugreport

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The limits of the journal. journalctl itself omits a message of over 4 KiB.
const (
	relevoEntries = 6000 // Stacks take thousands when systemd's watchdog aborts the agent.
	kernelEntries = 1500
	maxJournal    = 2 << 20 // bytes of each file
)

// identifiers lists the names under which relevo logs. Hooks have another one.
var identifiers = []string{"relevo", "relevo-step", "relevo-backup"}

// entry is a journal entry as journalctl prints it.
type entry struct {
	Microseconds string `json:"__REALTIME_TIMESTAMP"`
	Boot         string `json:"_BOOT_ID"`
	PID          string `json:"_PID"`
	Transport    string `json:"_TRANSPORT"`
	Identifier   string `json:"SYSLOG_IDENTIFIER"`
	Facility     string `json:"SYSLOG_FACILITY"`
	Priority     string `json:"PRIORITY"`
	Message      string `json:"MESSAGE"`
	MessageID    string `json:"MESSAGE_ID"`
	ConfigFile   string `json:"CONFIG_FILE"`
}

const entryFields = "_PID,_TRANSPORT,SYSLOG_IDENTIFIER,SYSLOG_FACILITY,PRIORITY,MESSAGE,MESSAGE_ID,CONFIG_FILE"

// relevoJournal returns relevo's own log, and what systemd did with the units of relevo and of the control plane.
func (c *collector) relevoJournal(ctx context.Context) (string, error) {
	matches := []string{"_TRANSPORT=stdout"}
	for _, identifier := range identifiers {
		matches = append(matches, "SYSLOG_IDENTIFIER="+identifier)
	}
	matches = append(matches, "+", "_PID=1")
	for _, unit := range c.unitNames() {
		matches = append(matches, "UNIT="+unit)
	}
	stalled := journaldStalls(ctx)
	text, err := readJournal(ctx, relevoEntries, matches, c.relevoMessage)
	if stalled {
		err = errors.Join(errJournaldStalls, err)
	}
	return text, err
}

// syncLimit is how long journald gets to store the messages that it has been sent.
const syncLimit = 10 * time.Second

var errJournaldStalls = errors.New("journald does not answer, so the newest entries may be missing: " +
	"make a second report when the disk works again, and expect those entries to have the time of its return")

// journaldStalls reports whether journald hangs, as it does with its disk. Its files then look complete.
func journaldStalls(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, syncLimit)
	defer cancel()
	err := exec.CommandContext(ctx, "journalctl", "--sync").Run()
	return err != nil && ctx.Err() != nil
}

// relevoMessage returns what may be published of an entry, or "".
func (c *collector) relevoMessage(e entry) string {
	if e.PID == "1" {
		// systemd's other messages quote unit files, with their command lines and environment.
		isStateChange := e.MessageID != "" && e.ConfigFile == ""
		if isStateChange || strings.Contains(e.Message, ": Watchdog timeout") {
			return c.redactor.text(e.Message)
		}
		return ""
	}
	if e.Transport != "stdout" || !slices.Contains(identifiers, e.Identifier) {
		return ""
	}
	switch {
	case hasAnyPrefix(e.Message, "msg=", "time="):
		return c.redactRecord(e.Message)
	case hasAnyPrefix(e.Message, "relevo: ", "panic: ", "fatal error: ", "[signal ", "SIGABRT: "):
		return c.redactor.text(e.Message)
	case e.Identifier == "relevo-step" && stepResult().MatchString(e.Message):
		return c.redactStepResult(e.Message)
	}
	return stackLine(e.Message)
}

// stepResult matches the last line of a root step, up to the reason of a failure.
var stepResult = lazyRegexp(`^[a-z0-9-]+: (?:done|failed)\b`)

// redactStepResult leaves out why a step on a service's data has failed, since that may name the service's files.
func (c *collector) redactStepResult(line string) string {
	if hasAnyPrefix(line, "app-", "volume-") {
		return stepResult().FindString(line)
	}
	return c.redactor.text(strings.TrimSpace(line))
}

// aboutPods matches a log record whose reason may be nothing but the message of a pod or an Event.
var aboutPods = lazyRegexp(` (?:application|volume|pod)=| action="?(?:app|volume|workloads)-`)

// redactRecord redacts each value of a record of log/slog.
func (c *collector) redactRecord(record string) string {
	omitReason := aboutPods().MatchString(record)
	var fields []string
	for record != "" {
		key, rest, keyErr := cutToken(record, "=")
		value, rest, valueErr := cutToken(rest, " ")
		if keyErr != nil || valueErr != nil {
			fields = append(fields, removed)
			break
		}
		record = rest
		if omitReason && (key == "err" || key == "why") {
			value = removed
		}
		value = c.redactor.text(value)
		if strings.Contains(value, " ") {
			value = strconv.Quote(value)
		}
		fields = append(fields, c.redactor.text(key)+"="+value)
	}
	return strings.Join(fields, " ")
}

// cutToken splits a key or a value off a log record, together with the separator after it. log/slog quotes those
// that contain a separator.
func cutToken(record, separator string) (token, rest string, err error) {
	if !strings.HasPrefix(record, `"`) {
		token, rest, _ = strings.Cut(record, separator)
		return token, rest, nil
	}
	quoted, err := strconv.QuotedPrefix(record)
	if err != nil {
		return "", "", err
	}
	token, err = strconv.Unquote(quoted)
	return token, strings.TrimPrefix(record[len(quoted):], separator), err
}

// kernelJournal includes earlier boots, whose end may show why the board was reset.
func (c *collector) kernelJournal(ctx context.Context) (string, error) {
	return readJournal(ctx, kernelEntries, []string{"--priority=info", "_TRANSPORT=kernel"}, func(e entry) string {
		isKernel := e.Transport == "kernel" && e.Facility == "0" // Programs that write to /dev/kmsg have another facility.
		hasCommandLine := strings.Contains(strings.ToLower(e.Message), "command line") || strings.HasPrefix(e.Message, "audit")
		if !isKernel || hasCommandLine {
			return ""
		}
		return c.redactor.text(e.Message)
	})
}

// readJournal returns the last entries that match, oldest first, each with the text that publish returns for it.
// It reads the newest first, so that a limit costs the oldest.
func readJournal(ctx context.Context, entries int, matches []string, publish func(entry) string) (string, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	args := []string{"--quiet", "--reverse", "--lines=" + strconv.Itoa(entries), "--output=json", "--output-fields=" + entryFields}
	journalctl := exec.CommandContext(ctx, "journalctl", append(args, matches...)...)
	output, err := journalctl.StdoutPipe()
	if err == nil {
		err = journalctl.Start()
	}
	if err != nil {
		return "", errors.New("journalctl cannot be started, so this host probably has no journald")
	}
	var lines []string
	var size, omitted int
	scanner := bufio.NewScanner(output)
	for size < maxJournal && scanner.Scan() {
		line := formatEntry(scanner.Bytes(), publish)
		if line == "" {
			omitted++
			continue
		}
		lines = append(lines, line)
		size += len(line)
	}
	interrupted := size >= maxJournal || scanner.Err() != nil || ctx.Err() != nil
	if interrupted {
		stop()
	}
	err = journalctl.Wait()
	reachedLimit := len(lines)+omitted >= entries
	if omitted > 0 {
		lines = append(lines, fmt.Sprintf("Entries left out, because their kind may hold secrets: %d\n", omitted))
	}
	if reachedLimit && !interrupted {
		lines = append(lines, fmt.Sprintf("Only the last %d entries were read.\n", entries))
	}
	slices.Reverse(lines)
	switch {
	case interrupted:
		err = errors.New("older entries did not fit into the limits of size and time")
	case err != nil:
		err = fmt.Errorf("run journalctl: %w", err)
	case len(lines) == 0:
		err = errors.New("the journal has no such entries; journald may be off, or set to store nothing")
	}
	return strings.Join(lines, ""), err
}

// formatEntry returns a line with time, boot, priority, program and message, or "" if the entry is left out.
func formatEntry(encoded []byte, publish func(entry) string) string {
	var e entry
	if json.Unmarshal(encoded, &e) != nil { // A binary message is a list of numbers.
		return ""
	}
	message := publish(e)
	if message == "" {
		return ""
	}
	microseconds, _ := strconv.ParseInt(e.Microseconds, 10, 64) // journald always sets it.
	at := time.UnixMicro(microseconds).UTC().Format("2006-01-02T15:04:05.000Z")
	return fmt.Sprintf("%s boot-%.4s <%s> %s[%s]: %s\n", at, e.Boot, e.Priority, e.Identifier, e.PID, message)
}

func hasAnyPrefix(text string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}
