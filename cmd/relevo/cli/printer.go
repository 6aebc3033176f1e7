package cli

import (
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Span holds a piece of a line and its colour; "" = none.
type Span struct{ Colour, Text string }

// The colours of a [Span].
const (
	Red    = "\x1b[31m"
	Yellow = "\x1b[33m"
	Green  = "\x1b[32m"
	Bold   = "\x1b[1m"
	Faint  = "\x1b[2m"
	plain  = "\x1b[0m"
)

// Printer collects text for a person. All of it goes through spans, which are cleaned, so text from
// the network cannot control the terminal.
type Printer struct {
	b       strings.Builder
	Now     time.Time
	colour  bool
	columns int  // longer lines are wrapped; 0 = they are not
	ascii   bool // the terminal shows no other characters
}

// NewPrinter returns an empty page for the standard output. If that is a terminal, the page has its
// width, the colours that it wants, and the characters that it can show. Scripts get whole lines.
func (a *App) NewPrinter() *Printer {
	p := &Printer{Now: a.Now()}
	if a.agent != nil {
		p.Now = p.Now.Add(-a.agent.Ahead())
	}
	if a.screen != nil {
		p.colour, p.columns, p.ascii = a.Env("NO_COLOR") == "" && a.Env("TERM") != "dumb", a.columns(), !utf8Locale(a.Env)
	}
	return p
}

// String returns the text so far.
func (p *Printer) String() string { return p.b.String() }

// Len returns the length of that text.
func (p *Printer) Len() int { return p.b.Len() }

// Append adds the text of another page.
func (p *Printer) Append(other *Printer) { p.b.WriteString(other.String()) }

func (p *Printer) write(s Span) {
	text := sanitize.Printable(s.Text)
	if p.ascii {
		text = toASCII(text)
	}
	if p.colour && s.Colour != "" && text != "" {
		text = s.Colour + text + plain
	}
	p.b.WriteString(text)
}

// Line writes a line of spans. What follows after a break is indented as far as the first word.
func (p *Printer) Line(spans ...Span) {
	indent := 0
	if len(spans) > 0 {
		indent = len(spans[0].Text) - len(strings.TrimLeft(spans[0].Text, " "))
	}
	p.flow(0, indent, spans...)
	p.b.WriteByte('\n')
}

// Text writes a formatted line without colour.
func (p *Printer) Text(format string, args ...any) { p.Line(Span{Text: fmt.Sprintf(format, args...)}) }

// Unwrapped writes a line that has to stay in one piece, such as a command to paste.
func (p *Printer) Unwrapped(text string) {
	p.write(Span{Text: text})
	p.b.WriteByte('\n')
}

// Limits of a table. Without them a short answer from a hostile agent could fill the memory: one
// wide cell pads every row. A cell wider than maxColumn breaks the alignment of its own row.
const (
	maxColumn = 120
	maxRows   = 20000
)

// Table writes rows with aligned columns.
func (p *Printer) Table(head []string, rows [][]Span) {
	all := make([][]Span, 0, len(rows)+1)
	if len(head) > 0 {
		h := make([]Span, len(head))
		for i, t := range head {
			h[i] = Span{Faint, t}
		}
		all = append(all, h)
	}
	all = append(all, rows[:min(len(rows), maxRows)]...)
	var widths []int
	for _, row := range all {
		for i, c := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], min(width(c.Text), maxColumn))
		}
	}
	for _, row := range all {
		last := len(row) - 1
		for last > 0 && row[last].Text == "" {
			last--
		}
		at := 0
		for i, c := range row[:last] {
			gap := max(widths[i]-width(c.Text), 0) + 2
			p.write(c)
			p.b.WriteString(strings.Repeat(" ", gap))
			at += width(c.Text) + gap
		}
		p.flow(at, at, row[last])
		p.b.WriteByte('\n')
	}
	if more := len(rows) - maxRows; more > 0 {
		p.Text("(%d more)", more)
	}
}

func width(s string) int { return utf8.RuneCountInString(sanitize.Printable(s)) }

// Since returns the time that has passed since t, "" if t is not set.
func (p *Printer) Since(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return Duration(max(0, p.Now.Sub(t)))
}

// Duration formats a duration with at most two units: 0.4s, 12s, 3m 20s, 2h 5m, 4d 3h.
func Duration(d time.Duration) string {
	two := func(big time.Duration, b string, small time.Duration, s string) string {
		if rest := d % big / small; rest > 0 {
			return fmt.Sprintf("%d%s %d%s", d/big, b, rest, s)
		}
		return fmt.Sprintf("%d%s", d/big, b)
	}
	const day = 24 * time.Hour
	switch {
	case d < 0:
		return "-" + Duration(-max(d, -math.MaxInt64)) // the smallest int64 cannot be negated
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return two(time.Minute, "m", time.Second, "s")
	case d < day:
		return two(time.Hour, "h", time.Minute, "m")
	}
	return two(day, "d", time.Hour, "h")
}

// seconds is [Duration] for a number from an answer, which may be of any size.
func seconds(s float64) string {
	return Duration(time.Duration(min(max(s, -3e9), 3e9) * float64(time.Second)))
}

// Size formats a number of bytes: 1.5 kB, 250 MB.
func Size(b float64) string {
	units := []string{"B", "kB", "MB", "GB", "TB", "PB"}
	i := 0
	for b >= 1000 && i < len(units)-1 {
		b, i = b/1000, i+1
	}
	if i == 0 || b >= 100 {
		return fmt.Sprintf("%.0f %s", b, units[i])
	}
	return fmt.Sprintf("%.1f %s", b, units[i])
}

// Count returns "1 standby", "2 standbys".
func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// Dash returns s, or "-" for an empty cell.
func Dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
