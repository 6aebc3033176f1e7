package cli

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
)

// openTerminal returns the two ends of a new terminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("SKIPPED: there are no terminals: %v", err)
	}
	t.Cleanup(func() { keyboard.Close() })
	noError(t, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	noError(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	noError(t, err)
	t.Cleanup(func() { terminal.Close() })
	return keyboard, terminal
}

// reactingWriter calls react when it gets the question of `relevo recover`.
type reactingWriter struct{ react func() }

func (w reactingWriter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "type their names") {
		w.react()
	}
	return len(p), nil
}

// recordingAgent notes whether it got a request that is no dry run.
type recordingAgent struct {
	*fake
	ordered bool
	worse   bool // its plans have a further warning
}

func (r *recordingAgent) Do(ctx context.Context, o api.Order) (api.Done, error) {
	r.mu.Lock()
	r.ordered = r.ordered || !o.DryRun
	worse := r.worse
	r.mu.Unlock()
	done, err := r.fake.Do(ctx, o)
	if worse && done.Plan != nil {
		done.Plan.Add(api.Finding{Check: "data", Result: api.FindingWarning, What: "n4 has a newer replica"})
	}
	return done, err
}

// TestQuestionAtTerminal: only a whole line answers a question, and a script is asked none.
func TestQuestionAtTerminal(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may give orders")
	}
	for name, tt := range map[string]struct {
		flags, typed   string
		signal, hangUp bool
		worse          bool   // the plan changes during the question
		want           string // in the error; "" = it is carried out
	}{
		"an answer":               {typed: "n1 n3\n"},
		"a signal":                {signal: true, want: "no answer"},
		"a signal, then Enter":    {signal: true, typed: "n1 n3\n", want: "no answer"},
		"the end of the input":    {typed: "\x04", want: "no answer"},
		"half a line, and an end": {typed: "n1 n3\x04\x04", want: "no answer"},
		"another plan by then":    {typed: "n1 n3\n", worse: true, want: "since the plan was shown"},
		"a hang-up":               {hangUp: true, want: "no answer"},
		"JSON":                    {flags: "-o json", want: "--lost n1,n3 --yes"},
		"--yes":                   {flags: "--yes --lost n1,n3"},
	} {
		t.Run(name, func(t *testing.T) {
			keyboard, terminal := openTerminal(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			agent := &recordingAgent{fake: &fake{status: okStatus()}}
			out := reactingWriter{func() {
				agent.mu.Lock()
				agent.worse = tt.worse
				agent.mu.Unlock()
				if tt.signal {
					cancel()
				}
				fmt.Fprint(keyboard, tt.typed)
				if tt.hangUp {
					keyboard.Close()
				}
			}}
			var errs strings.Builder
			a := &App{stdin: terminal, Stdout: out, Stderr: &errs, Now: time.Now, Env: func(string) string { return "" }}
			code := Run(ctx, strings.Fields("recover --wait 0 --socket "+serve(t, agent)+" "+tt.flags), a)
			agent.mu.Lock()
			defer agent.mu.Unlock()
			if goesOn := tt.want == ""; (code == ExitOK) != goesOn || agent.ordered != goesOn || !strings.Contains(errs.String(), tt.want) {
				t.Errorf("exit code %d, ordered: %v\n%s", code, agent.ordered, &errs)
			}
		})
	}
}
