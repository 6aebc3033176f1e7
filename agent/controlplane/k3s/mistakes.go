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

// pairPattern splits a line into a key, its separator, and the value. The separator may be a wrong one, such as =.
var pairPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-z][a-z0-9-]*\+?)( *= *|: ?)(.+)$`)
})

// findMistake looks for a common mistake in a file that is not valid YAML, and returns its line and a description; "" =
// it finds none. The YAML parser often names a later line, and a cause that a reader does not see in the file. The text
// is not normalized first, because k3s is stricter about encodings and blanks than relevo is with its own files.
func findMistake(text []byte) (line int, what string) {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return 0, "" // UTF-16
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return 1, "is UTF-16 without a mark, or no text at all, and k3s cannot read it: save the file as UTF-8"
	}
	text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	for lineText := range bytes.SplitSeq(text, []byte("\n")) {
		line++
		if !utf8.Valid(lineText) {
			return line, "is not UTF-8: save the file as UTF-8"
		}
		if what := mistakeInLine(string(lineText)); what != "" {
			return line, what
		}
	}
	return 0, ""
}

// mistakeInLine describes the common YAML mistake in one line; "" = it has none. It never quotes a value, which may be
// a token.
func mistakeInLine(line string) string {
	line = strings.TrimRightFunc(line, unicode.IsSpace)
	rest := strings.TrimLeftFunc(line, unicode.IsSpace)
	indent := line[:len(line)-len(rest)]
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
	match := pairPattern().FindStringSubmatch(rest)
	if match == nil {
		return ""
	}
	key := match[1]
	separator := match[2]
	value := match[3]
	first, _ = utf8.DecodeRuneInString(value)
	switch {
	case strings.Contains(separator, "="):
		return fmt.Sprintf("a colon and a blank are needed after a key: write `%s: …`", key)
	case separator == ":" && first != '\t' && unicode.IsSpace(first):
		return fmt.Sprintf("a no-break space stands after the colon, although it looks like a blank: write `%s: …`", key)
	case separator == ":" && first != '\t' && first != '/':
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
