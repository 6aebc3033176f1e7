package cli

import (
	"cmp"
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
	Red         = "\x1b[31m"
	Yellow      = "\x1b[33m"
	Green       = "\x1b[32m"
	Bold        = "\x1b[1m"
	Faint       = "\x1b[2m"
	resetColour = "\x1b[0m"
)

// Printer collects formatted text for a person to read. It sanitizes everything that is written to it, so text from
// the network cannot control the terminal.
type Printer struct {
	buf     strings.Builder
	Now     time.Time
	colour  bool
	columns int  // longer lines are wrapped; 0 = they are not
	ascii   bool // the terminal shows no other characters
}

// NewPrinter returns an empty Printer for the standard output. On a terminal it wraps lines, and uses the colours and
// characters that the terminal supports. Scripts get whole lines.
func (a *App) NewPrinter() *Printer {
	p := &Printer{Now: a.Now()}
	if a.client != nil {
		p.Now = p.Now.Add(-a.client.Ahead())
	}
	if a.screen != nil {
		p.colour = a.Env("NO_COLOR") == "" && a.Env("TERM") != "dumb"
		p.columns = a.columns()
		p.ascii = !isUTF8Locale(a.Env)
	}
	return p
}

// String returns the text so far.
func (p *Printer) String() string { return p.buf.String() }

// Len returns the number of bytes written so far.
func (p *Printer) Len() int { return p.buf.Len() }

// Append adds the text of another Printer.
func (p *Printer) Append(other *Printer) { p.buf.WriteString(other.String()) }

// writeSpan writes a sanitized span in its colour, without wrapping it.
func (p *Printer) writeSpan(s Span) {
	text := sanitize.Printable(s.Text)
	if p.ascii {
		text = toASCII(text)
	}
	if p.colour && s.Colour != "" && text != "" {
		text = s.Colour + text + resetColour
	}
	p.buf.WriteString(text)
}

// Line writes a line of spans. If it is wrapped, the following lines are indented as far as its first word.
func (p *Printer) Line(spans ...Span) {
	indent := 0
	if len(spans) > 0 {
		indent = len(spans[0].Text) - len(strings.TrimLeft(spans[0].Text, " "))
	}
	p.writeWrapped(0, indent, spans...)
	p.buf.WriteByte('\n')
}

// Text writes a formatted line without colour.
func (p *Printer) Text(format string, args ...any) { p.Line(Span{Text: fmt.Sprintf(format, args...)}) }

// Unwrapped writes a line that has to stay in one piece, such as a command to paste.
func (p *Printer) Unwrapped(text string) {
	p.writeSpan(Span{Text: text})
	p.buf.WriteByte('\n')
}

// Limits of a table. Without them a short answer from a hostile agent could fill the memory: one
// wide cell pads every row. A cell wider than maxColumn breaks the alignment of its own row.
const (
	maxColumn = 120
	maxRows   = 20000
)

// columnGap is the number of spaces between two columns of a table.
const columnGap = 2

// Table writes rows with aligned columns, below head unless that is empty.
func (p *Printer) Table(head []string, rows [][]Span) {
	all := make([][]Span, 0, len(rows)+1)
	if len(head) > 0 {
		headRow := make([]Span, len(head))
		for i, title := range head {
			headRow[i] = Span{Faint, title}
		}
		all = append(all, headRow)
	}
	all = append(all, rows[:min(len(rows), maxRows)]...)
	widths := columnWidths(all)
	for _, row := range all {
		p.writeRow(row, widths)
	}
	if more := len(rows) - maxRows; more > 0 {
		p.Text("(%d more)", more)
	}
}

// columnWidths returns the width of the widest cell in each column, but at most maxColumn.
func columnWidths(rows [][]Span) (widths []int) {
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], min(displayWidth(cell.Text), maxColumn))
		}
	}
	return widths
}

// writeRow writes a table row, with its cells padded to widths. Its last cell with text is wrapped within its column.
func (p *Printer) writeRow(row []Span, widths []int) {
	last := len(row) - 1
	for last > 0 && row[last].Text == "" {
		last--
	}
	column := 0
	for i, cell := range row[:last] {
		gap := max(widths[i]-displayWidth(cell.Text), 0) + columnGap
		p.writeSpan(cell)
		p.buf.WriteString(strings.Repeat(" ", gap))
		column += displayWidth(cell.Text) + gap
	}
	p.writeWrapped(column, column, row[last])
	p.buf.WriteByte('\n')
}

func displayWidth(s string) int { return utf8.RuneCountInString(sanitize.Printable(s)) }

// WarnOfAge tells that a list is an old one, unless asOf is zero.
func (p *Printer) WarnOfAge(asOf time.Time) {
	if !asOf.IsZero() {
		p.Line(Span{Yellow, "Warning: "}, Span{Text: "the Kubernetes API is slow or does not answer, so this list is " + p.Since(asOf) + " old."})
		p.Line()
	}
}

// Since returns the time that has passed since t, "" if t is not set.
func (p *Printer) Since(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return Duration(max(0, p.Now.Sub(t)))
}

// Duration formats a duration with at most two units: 0.4s, 12s, 3m 20s, 2h 5m, 4d 3h.
func Duration(d time.Duration) string {
	twoUnits := func(large time.Duration, largeName string, small time.Duration, smallName string) string {
		if rest := d % large / small; rest > 0 {
			return fmt.Sprintf("%d%s %d%s", d/large, largeName, rest, smallName)
		}
		return fmt.Sprintf("%d%s", d/large, largeName)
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
		return twoUnits(time.Minute, "m", time.Second, "s")
	case d < day:
		return twoUnits(time.Hour, "h", time.Minute, "m")
	}
	return twoUnits(day, "d", time.Hour, "h")
}

// formatSeconds formats a number of seconds like [Duration]. The number comes from an agent and may be of any size,
// so it is clamped to what a time.Duration holds.
func formatSeconds(seconds float64) string {
	const limit = 3e9 // about 95 years
	return Duration(time.Duration(min(max(seconds, -limit), limit) * float64(time.Second)))
}

// Size formats a number of bytes: 1.5 kB, 250 MB.
func Size(bytes float64) string {
	units := []string{"B", "kB", "MB", "GB", "TB", "PB"}
	i := 0
	for bytes >= 1000 && i < len(units)-1 {
		bytes /= 1000
		i++
	}
	if i == 0 || bytes >= 100 {
		return fmt.Sprintf("%.0f %s", bytes, units[i])
	}
	return fmt.Sprintf("%.1f %s", bytes, units[i])
}

// Count returns n with the singular or plural noun: "1 standby", "2 standbys".
func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// Dash returns s, or "-" for an empty cell.
func Dash(s string) string { return cmp.Or(s, "-") }
