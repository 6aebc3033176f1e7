package yamlread

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// findSyntaxMistake returns the first line with a common mistake, and its column and the correction. A
// parser of YAML often names a later line, and not the cause. Line 0 = there is none.
func (d *Decoder) findSyntaxMistake() (line, column int, correction string) {
	var in indentation
	for i, l := range d.lines {
		s := strings.TrimSpace(l)
		if s == "" || s[0] == '#' || s == "---" || s == "..." {
			continue
		}
		indent := len(l) - len(strings.TrimLeft(l, " \t"))
		column = indent + 1
		if strings.Contains(l[:indent], "\t") {
			return i + 1, column, "YAML does not allow tabs for indentation: use spaces"
		}
		for _, judge := range []func(string) string{signSlip, d.pairSlip, valueSlip} {
			if correction = judge(s); correction != "" {
				return i + 1, column, correction
			}
		}
		if _, _, pair := cutPair(s); indent == 0 && !pair && !strings.ContainsAny(s[:1], `-?[]{}"'`) {
			return i + 1, column, fmt.Sprintf("%s is text without a key: remove it, or put # in front to make it a comment", Quote(s))
		}
		if correction = in.judge(s, indent); correction != "" {
			return i + 1, column, correction
		}
	}
	return 0, 0, ""
}

// signSlip judges what a line without its indentation begins with.
func signSlip(s string) string {
	first, size := utf8.DecodeRuneInString(s)
	switch {
	case strings.HasPrefix(s, "```"):
		return "the backquotes around an example of a manual do not belong to it: remove this line"
	case first == ';' || strings.HasPrefix(s, "//"):
		return fmt.Sprintf("a comment begins with #, and not with %c", first)
	case first != '-' && unicode.Is(unicode.Pd, first), strings.HasPrefix(s[size:], " ") && strings.ContainsRune("•◦▪·*", first):
		return fmt.Sprintf("an entry of a list begins with a hyphen, and not with %c: write %s", first, Quote("- "+strings.TrimSpace(s[size:])))
	}
	return ""
}

// pairSlip judges what stands between a key and its value.
func (d *Decoder) pairSlip(s string) string {
	s, _, _ = strings.Cut(s, " #")
	i := strings.IndexAny(s, ":=")
	if i < 0 {
		return ""
	}
	key, v := strings.TrimSpace(strings.TrimPrefix(s[:i], "- ")), strings.TrimSpace(s[i+1:])
	switch {
	case v == "" || len(d.placesOf(normal(key))) == 0:
	case s[i] == '=' && strings.HasPrefix(s, "- "): // an entry of a list, such as a TXT record
	case s[i] == '=':
		return fmt.Sprintf("a colon and a space are needed after a key, and not =: write %s", Quote(key+": "+v))
	case s[i+1] != ' ':
		return fmt.Sprintf("a space is missing after the colon: write %s", Quote(key+": "+v))
	}
	return ""
}

// valueSlip judges a value that only quotes make a text.
func valueSlip(s string) string {
	key, v, ok := cutPair(s)
	if !ok || v == "" {
		return ""
	}
	switch first := v[0]; {
	case key == "node" && first == '%':
		return fmt.Sprintf("%s is not replaced here: remove this line, and the host name is used", Quote(v))
	case strings.ContainsRune("%@`", rune(first)):
		return fmt.Sprintf("a value that begins with %c needs quotes: write %s", first, Quote(key+": '"+v+"'"))
	case first == '"' || first == '\'':
		if !strings.Contains(v[1:], v[:1]) {
			return fmt.Sprintf("the value begins with %c, and the same sign is missing at its end", first)
		}
	case !strings.ContainsRune("[{|>&*!", rune(first)) && strings.Contains(v, ": "):
		return fmt.Sprintf("a value with a colon and a space needs quotes: write %s", Quote(key+": '"+v+"'"))
	}
	return ""
}

// cutPair splits `key: value`, also as an entry of a list and without a comment.
func cutPair(s string) (key, value string, ok bool) {
	s, _, _ = strings.Cut(strings.TrimPrefix(s, "- "), " #")
	key, value, ok = strings.Cut(s+" ", ": ")
	return strings.TrimSpace(key), strings.TrimSpace(value), ok
}

// indentation follows how far the lines of a file are indented.
type indentation struct {
	levels []int  // of the sections that are open
	last   string // the line before
}

func (in *indentation) judge(s string, indent int) string {
	last := in.last
	in.last = s
	if strings.HasSuffix(last, ",") || strings.HasSuffix(last, "[") || strings.HasSuffix(last, "{") {
		return "" // the rest of a list or section in brackets
	}
	closed := -1
	for len(in.levels) > 0 && in.levels[len(in.levels)-1] > indent {
		closed = in.levels[len(in.levels)-1]
		in.levels = in.levels[:len(in.levels)-1]
	}
	top := -1
	if len(in.levels) > 0 {
		top = in.levels[len(in.levels)-1]
	}
	_, _, pair := cutPair(s)
	_, value, _ := cutPair(last)
	switch {
	case top == indent:
	case closed >= 0:
		return fmt.Sprintf("is indented by %d, and the lines above by %d or %d: keys of one section need the same indentation", indent, max(top, 0), closed)
	case pair && value != "" && top >= 0:
		return fmt.Sprintf("is indented by %d, and the line above by %d: keys of one section need the same indentation", indent, top)
	default:
		in.levels = append(in.levels, indent)
	}
	if strings.HasPrefix(s, "- ") && pair {
		in.levels = append(in.levels, indent+2)
	}
	return ""
}
