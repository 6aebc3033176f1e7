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

// maxFile limits the size of both files.
const maxFile = 1 << 20

func read(path string, v any) error {
	b, err := durable.ReadBounded(path, maxFile)
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	return err
}

// ReadSpec reads a Spec from a file.
func ReadSpec(path string) (s Spec, err error) {
	if err = read(path, &s); err != nil {
		return s, fmt.Errorf("read the specification of the rehearsal: %w", err)
	}
	return s, nil
}

// readOutcome reads an outcome from a file.
func readOutcome(path string) (o outcome, err error) {
	if err = read(path, &o); err != nil {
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

// RunInSandbox starts the programs, waits until the API is ready, reads the canary, kills the
// programs, and writes the outcome. It is called in the sandbox, by a process of its own.
func RunInSandbox(ctx context.Context, s Spec, ask Asker) error {
	var o outcome
	err := runInside(ctx, s, ask, &o)
	return writeOutcome(s, o, err)
}

// Abort reports an error that keeps the sandbox from calling RunInSandbox, and returns it.
func Abort(s Spec, err error) error { return writeOutcome(s, outcome{}, err) }

func writeOutcome(s Spec, o outcome, err error) error {
	if err != nil {
		o.Error = err.Error()
	}
	b, jerr := json.Marshal(o)
	if jerr == nil {
		jerr = os.WriteFile(s.Result, b, 0o600)
	}
	return errors.Join(err, jerr)
}

func runInside(ctx context.Context, s Spec, ask Asker, o *outcome) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, ctx := errgroup.WithContext(ctx)
	limited, cancel := context.WithTimeoutCause(ctx, s.Limit, fmt.Errorf("the API was not ready within %v (api.start_timeout)", s.Limit))
	defer cancel()
	var tails []*tail
	for _, p := range s.Programs {
		t := &tail{name: filepath.Base(p.Argv[0])}
		tails = append(tails, t)
		cmd := exec.CommandContext(ctx, p.Argv[0], p.Argv[1:]...)
		cmd.Env = append(os.Environ(), p.Env...)
		cmd.Dir = filepath.Dir(s.Result)
		cmd.Stdout, cmd.Stderr = t, t
		// A process group of its own, so that the program's children are killed, too.
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
		cmd.WaitDelay = time.Second
		if err := cmd.Start(); err != nil {
			stop()
			return errors.Join(fmt.Errorf("start %s: %w", t.name, err), g.Wait())
		}
		g.Go(func() error {
			err := cmd.Wait()
			if ctx.Err() != nil {
				return nil // it was killed on purpose
			}
			return fmt.Errorf("%s ended by itself (%v); its last output: %s", t.name, cmp.Or(err, errors.New("exit status 0")), t)
		})
	}
	g.Go(func() error {
		defer stop()
		err := ask.WaitReady(limited)
		if err == nil {
			o.Canary, err = ask.ReadCanary(limited)
		}
		if err == nil && s.Serve {
			return serveInside(ctx, s)
		}
		if err != nil && errors.Is(limited.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("%w: %w", context.Cause(limited), err)
			for _, t := range tails {
				err = fmt.Errorf("%w; the last output of %s: %s", err, t.name, t)
			}
		}
		return err
	})
	return g.Wait()
}

// tail keeps the end of a program's output.
type tail struct {
	name string
	mu   sync.Mutex
	b    []byte
	why  []byte // the last line that tells why the program ends; what it logs while it ends may hide that
}

const maxTail = 600

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for line := range bytes.Lines(p) {
		if bytes.HasPrefix(line, []byte("Error: ")) || bytes.Contains(line, []byte("level=fatal")) || bytes.Contains(line, []byte(`"command failed"`)) ||
			bytes.Contains(line, []byte("Shutdown request received")) && t.why == nil {
			t.why = bytes.Clone(line[:min(len(line), maxTail)])
		}
	}
	t.b = append(t.b, p[max(0, len(p)-maxTail):]...)
	t.b = t.b[max(0, len(t.b)-maxTail):]
	return len(p), nil
}

// String returns the end of the output in one line. k3s logs why it ended as its last fatal
// message; then that message is all.
func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := strings.ToValidUTF8(cmp.Or(string(t.why), string(t.b)), "?")
	return cmp.Or(k3s.FatalMessage(s), strings.Join(strings.Fields(s), " "))
}
