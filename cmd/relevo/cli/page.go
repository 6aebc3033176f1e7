package cli

import (
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"relevo.dev/relevo/agent/util/sanitize"
)

// span holds a piece of a line and its colour; "" = none.
type span struct{ colour, text string }

const (
	red    = "\x1b[31m"
	yellow = "\x1b[33m"
	green  = "\x1b[32m"
	bold   = "\x1b[1m"
	faint  = "\x1b[2m"
	plain  = "\x1b[0m"
)

// page collects text for a person. All of it goes through spans, which are cleaned, so text from
// the network cannot control the terminal.
type page struct {
	b       strings.Builder
	now     time.Time
	colour  bool
	columns int  // longer lines are wrapped; 0 = they are not
	ascii   bool // the terminal shows no other characters
}

// newPage returns an empty page for the standard output. If that is a terminal, the page has its
// width, the colours that it wants, and the characters that it can show. Scripts get whole lines.
func (a *app) newPage() *page {
	p := &page{now: a.now()}
	if a.agent != nil {
		p.now = p.now.Add(-a.agent.Ahead())
	}
	if a.screen != nil {
		p.colour, p.columns, p.ascii = a.env("NO_COLOR") == "" && a.env("TERM") != "dumb", a.columns(), !utf8Locale(a.env)
	}
	return p
}

func (p *page) write(s span) {
	text := sanitize.Printable(s.text)
	if p.ascii {
		text = toASCII(text)
	}
	if p.colour && s.colour != "" && text != "" {
		text = s.colour + text + plain
	}
	p.b.WriteString(text)
}

// line writes a line of spans. What follows after a break is indented as far as the first word.
func (p *page) line(spans ...span) {
	indent := 0
	if len(spans) > 0 {
		indent = len(spans[0].text) - len(strings.TrimLeft(spans[0].text, " "))
	}
	p.flow(0, indent, spans...)
	p.b.WriteByte('\n')
}

func (p *page) text(format string, args ...any) { p.line(span{text: fmt.Sprintf(format, args...)}) }

// Limits of a table. Without them a short answer from a hostile agent could fill the memory: one
// wide cell pads every row. A cell wider than maxColumn breaks the alignment of its own row.
const (
	maxColumn = 120
	maxRows   = 20000
)

// table writes rows with aligned columns.
func (p *page) table(head []string, rows [][]span) {
	all := make([][]span, 0, len(rows)+1)
	if len(head) > 0 {
		h := make([]span, len(head))
		for i, t := range head {
			h[i] = span{faint, t}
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
			widths[i] = max(widths[i], min(width(c.text), maxColumn))
		}
	}
	for _, row := range all {
		last := len(row) - 1
		for last > 0 && row[last].text == "" {
			last--
		}
		at := 0
		for i, c := range row[:last] {
			gap := max(widths[i]-width(c.text), 0) + 2
			p.write(c)
			p.b.WriteString(strings.Repeat(" ", gap))
			at += width(c.text) + gap
		}
		p.flow(at, at, row[last])
		p.b.WriteByte('\n')
	}
	if more := len(rows) - maxRows; more > 0 {
		p.text("(%d more)", more)
	}
}

func width(s string) int { return utf8.RuneCountInString(sanitize.Printable(s)) }

// since returns the time that has passed since t, "" if t is not set.
func (p *page) since(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return human(max(0, p.now.Sub(t)))
}

// human formats a duration with at most two units: 0.4s, 12s, 3m 20s, 2h 5m, 4d 3h.
func human(d time.Duration) string {
	two := func(big time.Duration, b string, small time.Duration, s string) string {
		if rest := d % big / small; rest > 0 {
			return fmt.Sprintf("%d%s %d%s", d/big, b, rest, s)
		}
		return fmt.Sprintf("%d%s", d/big, b)
	}
	const day = 24 * time.Hour
	switch {
	case d < 0:
		return "-" + human(-max(d, -math.MaxInt64)) // the smallest int64 cannot be negated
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

func seconds(s float64) string {
	return human(time.Duration(min(max(s, -3e9), 3e9) * float64(time.Second)))
}

// size formats a number of bytes: 1.5 kB, 250 MB.
func size(b float64) string {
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

// count returns "1 standby", "2 standbys".
func count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

func dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
