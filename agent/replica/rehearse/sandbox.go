package rehearse

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/durable"
)

// Spec tells RunInSandbox what to run. Rehearse passes it to the sandbox as a file.
type Spec struct {
	Programs []Program     `json:"programs"`
	API      API           `json:"api"`
	Limit    time.Duration `json:"limit"`
	Serve    bool          `json:"serve,omitempty"` // see serve.go
	Result   string        `json:"result"`          // path of the file for the outcome
}

// outcome is the result of RunInSandbox, which returns it as a file.
type outcome struct {
	Canary string `json:"canary,omitempty"` // content of the canary
	Error  string `json:"error,omitempty"`
}

// maxFileBytes limits the size of the files with the Spec and with the outcome.
const maxFileBytes = 1 << 20

func readJSONFile(path string, v any) error {
	b, err := durable.ReadBounded(path, maxFileBytes)
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	return err
}

// ReadSpec reads a Spec from a file.
func ReadSpec(path string) (s Spec, err error) {
	if err = readJSONFile(path, &s); err != nil {
		return s, fmt.Errorf("read the specification of the rehearsal: %w", err)
	}
	return s, nil
}

// readOutcome reads an outcome from a file.
func readOutcome(path string) (o outcome, err error) {
	if err = readJSONFile(path, &o); err != nil {
		return o, fmt.Errorf("the rehearsal ended without a result: %w", err)
	}
	return o, nil
}

// Asker sends requests to the control plane.
type Asker interface {
	// WaitReady returns when the API is ready, or ctx ends.
	WaitReady(ctx context.Context) error
	// ReadCanary returns the content of the canary, "" if there is none.
	ReadCanary(ctx context.Context) (string, error)
}

// RunInSandbox starts the control plane's programs, waits until the API is ready, and reads the canary, the ConfigMap
// that each promotion writes. It then kills the programs, and writes the outcome to the file spec.Result. It is called
// in the sandbox, by a process of its own.
func RunInSandbox(ctx context.Context, spec Spec, asker Asker) error {
	var result outcome
	err := runUntilReady(ctx, spec, asker, &result)
	return writeOutcome(spec, result, err)
}

// Abort reports an error that keeps the sandbox from calling RunInSandbox, and returns it.
func Abort(spec Spec, err error) error { return writeOutcome(spec, outcome{}, err) }

// writeOutcome writes the outcome, including err, to the file that spec names. It returns err, joined with any error
// of the write.
func writeOutcome(spec Spec, result outcome, err error) error {
	if err != nil {
		result.Error = err.Error()
	}
	encoded, writeErr := json.Marshal(result)
	if writeErr == nil {
		writeErr = os.WriteFile(spec.Result, encoded, 0o600)
	}
	return errors.Join(err, writeErr)
}

// runUntilReady starts the control plane's programs. Once the API is ready, it reads the canary (the ConfigMap that
// each promotion writes) into result. It then kills the programs, with spec.Serve only after serving has ended. It
// fails if a program ends by itself, or if the API is not ready within spec.Limit.
func runUntilReady(ctx context.Context, spec Spec, asker Asker, result *outcome) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	startCtx, cancel := context.WithTimeoutCause(ctx, spec.Limit, fmt.Errorf("the API was not ready within %v (api.start_timeout)", spec.Limit))
	defer cancel()
	var tails []*outputTail
	for _, program := range spec.Programs {
		output := &outputTail{name: filepath.Base(program.Argv[0])}
		tails = append(tails, output)
		cmd := exec.CommandContext(ctx, program.Argv[0], program.Argv[1:]...)
		cmd.Env = append(os.Environ(), program.Env...)
		cmd.Dir = filepath.Dir(spec.Result)
		cmd.Stdout = output
		cmd.Stderr = output
		// A process group of its own, so that the program's children are killed, too.
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
		cmd.WaitDelay = time.Second
		if err := cmd.Start(); err != nil {
			stop()
			return errors.Join(fmt.Errorf("start %s: %w", output.name, err), group.Wait())
		}
		group.Go(func() error {
			err := cmd.Wait()
			if ctx.Err() != nil {
				return nil // it was killed on purpose
			}
			return fmt.Errorf("%s ended by itself (%v); its last output: %s", output.name, cmp.Or(err, errors.New("exit status 0")), output)
		})
	}
	group.Go(func() error {
		defer stop()
		err := asker.WaitReady(startCtx)
		if err == nil {
			result.Canary, err = asker.ReadCanary(startCtx)
		}
		if err == nil && spec.Serve {
			return serveInside(ctx, spec)
		}
		if err != nil && errors.Is(startCtx.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("%w: %w", context.Cause(startCtx), err)
			for _, output := range tails {
				err = fmt.Errorf("%w; the last output of %s: %s", err, output.name, output)
			}
		}
		return err
	})
	return group.Wait()
}

// outputTail is an io.Writer that keeps the end of a program's output.
type outputTail struct {
	name       string
	mu         sync.Mutex
	end        []byte // the last maxTailBytes of the output
	exitReason []byte // the last line that tells why the program ends; what it logs while it ends may push that line out of end
}

const maxTailBytes = 600

// Write keeps the last maxTailBytes of the output, and separately the line that tells why the program ends. A fatal
// error takes precedence over a mere notice of the shutdown.
func (t *outputTail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for line := range bytes.Lines(p) {
		fatal := bytes.HasPrefix(line, []byte("Error: ")) || bytes.Contains(line, []byte("level=fatal")) || bytes.Contains(line, []byte(`"command failed"`))
		shutdown := bytes.Contains(line, []byte("Shutdown request received"))
		if fatal || (shutdown && t.exitReason == nil) {
			t.exitReason = bytes.Clone(line[:min(len(line), maxTailBytes)])
		}
	}
	t.end = append(t.end, p[max(0, len(p)-maxTailBytes):]...)
	t.end = t.end[max(0, len(t.end)-maxTailBytes):]
	return len(p), nil
}

// String returns, as one line, the reason why the program ended if it logged one, and otherwise the end of its
// output. Of a fatal log line of k3s it returns only the message.
func (t *outputTail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := strings.ToValidUTF8(cmp.Or(string(t.exitReason), string(t.end)), "?")
	return cmp.Or(k3s.FatalMessage(s), strings.Join(strings.Fields(s), " "))
}
