package cli

import (
	"cmp"
	"strings"
	"unicode/utf8"

	"relevo.dev/relevo/agent/util/sanitize"
)

// minWrapWidth is how much room a column needs so that its text is wrapped inside it.
const minWrapWidth = 20

// writeWrapped writes spans, starting at the given column. A word that does not fit on the line begins a new one,
// which starts with indent spaces.
func (p *Printer) writeWrapped(column, indent int, spans ...Span) {
	if p.columns == 0 {
		for _, s := range spans {
			p.writeSpan(s)
		}
		return
	}
	if p.columns-indent < minWrapWidth {
		indent = min(4, p.columns/2)
	}
	for _, s := range spans {
		var out strings.Builder // the part of the span that goes on the current line
		for word := range strings.SplitAfterSeq(sanitize.Printable(s.Text), " ") {
			for {
				room := max(p.columns-column, 0)
				if utf8.RuneCountInString(strings.TrimRight(word, " ")) <= room {
					break
				}
				if column <= indent { // The word is longer than a line: break it.
					head := string([]rune(word)[:max(room, 1)])
					out.WriteString(head)
					word = word[len(head):]
				}
				p.writeSpan(Span{s.Colour, strings.TrimRight(out.String(), " ")})
				out.Reset()
				p.buf.WriteString("\n" + strings.Repeat(" ", indent))
				column = indent
			}
			out.WriteString(word)
			column += utf8.RuneCountInString(word)
		}
		p.writeSpan(Span{s.Colour, out.String()})
	}
}

// isUTF8Locale reports whether the locale in the environment uses UTF-8. The first variable that is set decides.
func isUTF8Locale(env func(string) string) bool {
	locale := strings.ToLower(cmp.Or(env("LC_ALL"), env("LC_CTYPE"), env("LANG")))
	return strings.Contains(locale, "utf-8") || strings.Contains(locale, "utf8")
}

// toASCII replaces each non-ASCII character with one ASCII character, so that columns stay aligned.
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
