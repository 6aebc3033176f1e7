package k3s

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// pairPattern finds a key, what stands in the place of a colon and a blank, and the value.
var pairPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-z][a-z0-9-]*\+?)( *= *|: ?)(.+)$`)
})

// findMistake returns the line with the mistake, and what is wrong with it, if that is obvious.
// The YAML parser often names a later line, and a cause that a reader does not see in the file.
// It reads the text as it is, because k3s does not forgive what relevo's own files may have.
func findMistake(text []byte) (line int, what string) {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return 0, "" // UTF-16
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return 1, "is UTF-16 without a mark, or no text at all, and k3s cannot read it: save the file as UTF-8"
	}
	text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	for l := range bytes.SplitSeq(text, []byte("\n")) {
		line++
		if !utf8.Valid(l) {
			return line, "is not UTF-8: save the file as UTF-8"
		}
		if what := mistakeIn(string(l)); what != "" {
			return line, what
		}
	}
	return 0, ""
}

// mistakeIn judges one line. It never quotes a value, which may be a token.
func mistakeIn(l string) string {
	l = strings.TrimRightFunc(l, unicode.IsSpace)
	rest := strings.TrimLeftFunc(l, unicode.IsSpace)
	indent := l[:len(l)-len(rest)]
	if rest == "" || rest[0] == '#' {
		return ""
	}
	first, _ := utf8.DecodeRuneInString(rest)
	switch {
	case strings.Contains(indent, "\t"):
		return "a tab cannot indent: use blanks"
	case strings.Trim(indent, " ") != "":
		return "a no-break space cannot indent, although it looks like a blank: use blanks"
	case strings.HasPrefix(rest, "```"):
		return "the backquotes around an example do not belong to it: remove this line"
	case first != '-' && unicode.Is(unicode.Pd, first):
		return fmt.Sprintf("an entry of a list begins with a hyphen, and not with %c", first)
	}
	m := pairPattern().FindStringSubmatch(rest)
	if m == nil {
		return ""
	}
	key, between, value := m[1], m[2], m[3]
	first, _ = utf8.DecodeRuneInString(value)
	switch {
	case strings.Contains(between, "="):
		return fmt.Sprintf("a colon and a blank are needed after a key: write `%s: …`", key)
	case between == ":" && first != '\t' && unicode.IsSpace(first):
		return fmt.Sprintf("a no-break space stands after the colon, although it looks like a blank: write `%s: …`", key)
	case between == ":" && first != '\t' && first != '/':
		return fmt.Sprintf("a blank is missing after the colon: write `%s: …`", key)
	case strings.ContainsRune("%@`", first):
		return fmt.Sprintf("a value that begins with %c needs quotes", first)
	}
	value, _, _ = strings.Cut(value, " #")
	if strings.Contains(value, ": ") && !strings.ContainsRune(`"'[{|>&*!`, first) {
		return "a value with a colon and a blank needs quotes"
	}
	return ""
}
