package cli

import (
	"strings"
	"unicode/utf8"

	"relevo.dev/relevo/agent/util/sanitize"
)

// minWrapped is how much room a column needs so that its text is wrapped inside it.
const minWrapped = 20

// flow writes spans from column at on. A word that does not fit begins a new line, which starts with
// indent spaces.
func (p *Printer) flow(at, indent int, spans ...Span) {
	if p.columns == 0 {
		for _, s := range spans {
			p.write(s)
		}
		return
	}
	if p.columns-indent < minWrapped {
		indent = min(4, p.columns/2)
	}
	for _, s := range spans {
		var out strings.Builder // what this line has of the span
		for word := range strings.SplitAfterSeq(sanitize.Printable(s.Text), " ") {
			for {
				room := max(p.columns-at, 0)
				if utf8.RuneCountInString(strings.TrimRight(word, " ")) <= room {
					break
				}
				if at <= indent { // a word that is longer than a line
					head := string([]rune(word)[:max(room, 1)])
					out.WriteString(head)
					word = word[len(head):]
				}
				p.write(Span{s.Colour, strings.TrimRight(out.String(), " ")})
				out.Reset()
				p.b.WriteString("\n" + strings.Repeat(" ", indent))
				at = indent
			}
			out.WriteString(word)
			at += utf8.RuneCountInString(word)
		}
		p.write(Span{s.Colour, out.String()})
	}
}

// utf8Locale reports whether the locale has all characters. The first variable that is set counts.
func utf8Locale(env func(string) string) bool {
	for _, name := range []string{"LC_ALL", "LC_CTYPE", "LANG"} {
		if v := strings.ToLower(env(name)); v != "" {
			return strings.Contains(v, "utf-8") || strings.Contains(v, "utf8")
		}
	}
	return false
}

// toASCII replaces all other characters, one by one, so that columns stay aligned.
func toASCII(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r < utf8.RuneSelf:
			return r
		case r == '—' || r == '–':
			return '-'
		case r == '…':
			return '~'
		case r == '°':
			return ' '
		}
		return '?'
	}, s)
}
