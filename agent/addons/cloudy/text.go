package cloudy

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"relevo.dev/relevo/agent/util/sanitize"
)

// safeForCloudy removes what Cloudy's programs cannot handle, and limits the text to max bytes. White
// space would cut the list on every node, an apostrophe becomes a quotation mark, backslashes
// and quotation marks break the JSON, and angle brackets and ampersands reach browsers
// unescaped.
func safeForCloudy(text string, max int) string {
	return sanitize.Cut(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r) || unicode.In(r, unicode.Z):
			return '_'
		case r == '&':
			return '+'
		case strings.ContainsRune("\"'`<>\\", r) || isInvisible(r):
			return -1
		}
		return r
	}, text), max)
}

// sanitizeForeign makes text from the network harmless but keeps it readable. It removes what controls
// terminals or the direction of writing, and angle brackets, in case a program shows the text
// unescaped.
func sanitizeForeign(text string, max int) string {
	return sanitize.Cut(strings.TrimSpace(strings.Map(func(r rune) rune {
		switch {
		case r == '\t' || r == '\n' || r == '\r':
			return ' '
		case r == '<' || r == '>' || isInvisible(r):
			return -1
		}
		return r
	}, text)), max)
}

// isInvisible reports whether a character has an effect without being seen: control, format and
// private characters, line separators, and invalid UTF-8.
func isInvisible(r rune) bool {
	return r == utf8.RuneError || unicode.IsControl(r) || unicode.In(r, unicode.Cf, unicode.Co, unicode.Cs, unicode.Zl, unicode.Zp)
}

// joinTXT joins as many key=value pairs as fit into max bytes, with ampersands, at which
// Cloudy's page splits them. Cloudy's own scripts use spaces, which break the list.
func joinTXT(pairs []string, max int) string {
	var b strings.Builder
	for _, p := range pairs {
		if p = safeForCloudy(p, len(p)); p == "" || b.Len()+1+len(p) > max {
			continue // part of a value would be wrong
		}
		if b.Len() > 0 {
			b.WriteByte('&')
		}
		b.WriteString(p)
	}
	return b.String()
}

// splitTXT splits such a string at ampersands or spaces.
func splitTXT(text string) []string {
	var pairs []string
	for p := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ' ' || r == '&' }) {
		if p = sanitizeForeign(p, 255); p != "" && p[0] != '=' {
			pairs = append(pairs, p)
		}
	}
	return pairs
}
