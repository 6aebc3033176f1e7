package cli

import (
	"fmt"
	"io"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Progress tells on the standard error how far long work is: in place on a terminal, else a line now and then.
type Progress struct {
	out  io.Writer
	live bool
	now  func() time.Time

	mu    sync.Mutex // a request's body is read beside its answer
	step  string
	shown time.Time
	open  bool // the line of the step is not ended
}

// NewProgress returns a Progress without a step.
func (a *App) NewProgress() *Progress {
	return &Progress{out: a.Stderr, live: a.screen != nil, now: a.Now}
}

// Step implements job.Progress.
func (p *Progress) Step(text string) {
	p.End()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.step, p.shown = sanitize.Printable(text), p.now()
	fmt.Fprintf(p.out, "%s …\n", p.step)
}

// Note implements release.Progress.
func (p *Progress) Note(text string) { p.Step(text) }

// Count implements both.
func (p *Progress) Count(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	every, form := 15*time.Second, "  %d %% of %s\n"
	if p.live {
		every, form = 500*time.Millisecond, "\r\x1b[K  %d %% of %s"
	}
	if total > 0 && p.now().Sub(p.shown) >= every {
		p.shown, p.open = p.now(), p.live
		fmt.Fprintf(p.out, form, min(100, 100*done/total), Size(float64(total)))
	}
}

// End takes the count of the last step from a terminal.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open {
		p.open = false
		io.WriteString(p.out, "\r\x1b[K")
	}
}
