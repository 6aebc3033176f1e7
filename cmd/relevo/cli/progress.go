package cli

import (
	"fmt"
	"io"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Progress reports the progress of long work on the standard error: in place on a terminal, otherwise as an occasional line.
type Progress struct {
	out     io.Writer
	inPlace bool
	now     func() time.Time

	mu        sync.Mutex // An upload's body is read concurrently with the answer, and both report progress.
	lastShown time.Time
	lineOpen  bool // a percentage is on the terminal, without a newline
}

// NewProgress returns a Progress without a step.
func (a *App) NewProgress() *Progress {
	return &Progress{out: a.Stderr, inPlace: a.screen != nil, now: a.Now}
}

// Step prints the name of the step that begins. It implements job.Progress.
func (p *Progress) Step(text string) {
	p.End()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastShown = p.now()
	fmt.Fprintf(p.out, "%s …\n", sanitize.Printable(text))
}

// Note prints text like the name of a step. It implements release.Progress.
func (p *Progress) Note(text string) { p.Step(text) }

// Count prints what percentage of total bytes is done, unless it has printed recently. It implements job.Progress and
// release.Progress.
func (p *Progress) Count(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	interval := 15 * time.Second
	format := "  %d %% of %s\n"
	if p.inPlace {
		interval = 500 * time.Millisecond
		format = eraseLine + "  %d %% of %s"
	}
	if total > 0 && p.now().Sub(p.lastShown) >= interval {
		p.lastShown = p.now()
		p.lineOpen = p.inPlace
		fmt.Fprintf(p.out, format, min(100, 100*done/total), Size(float64(total)))
	}
}

// End erases the last percentage from a terminal.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lineOpen {
		p.lineOpen = false
		io.WriteString(p.out, eraseLine)
	}
}
