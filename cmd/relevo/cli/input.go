package cli

import (
	"bufio"
	"context"
	"io"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/setup"
)

// Dialogue returns the means by which a command asks. There is nobody to ask with --yes, with -o json or -o yaml, and
// without a terminal.
func (a *App) Dialogue(cmd *cobra.Command) setup.Dialogue {
	d := setup.Dialogue{Out: cmd.OutOrStdout()}
	d.Yes, _ = cmd.Flags().GetBool("yes") // Every command has the flag.
	if a.ForScript() {
		d.Out = cmd.ErrOrStderr()
	} else if !d.Yes && HasTerminal(cmd) {
		d.In = bufio.NewReader(Input(cmd))
	}
	return d
}

// HasTerminal reports whether the standard input is a terminal.
func HasTerminal(cmd *cobra.Command) bool {
	f, ok := cmd.InOrStdin().(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// Input returns the standard input. Ctrl-C and SIGTERM, which only end the command's context, make its reads fail.
func Input(cmd *cobra.Command) io.Reader { return interruptible{cmd.Context(), cmd.InOrStdin()} }

// interruptible is a reader that fails as soon as its context ends.
type interruptible struct {
	ctx context.Context
	in  io.Reader
}

func (r interruptible) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	var n int
	var err error
	buf := make([]byte, len(p)) // A read that is given up must not write into p.
	done := make(chan struct{})
	go func() { // It ends with the process at the latest.
		defer close(done)
		n, err = r.in.Read(buf)
	}()
	select {
	case <-done:
	case <-r.ctx.Done():
	}
	if r.ctx.Err() != nil { // also if a line has arrived at the same moment
		return 0, context.Cause(r.ctx)
	}
	return copy(p, buf[:n]), err
}
