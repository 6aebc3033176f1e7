// Package sanitize limits and cleans text from outside before people see it.
//
// A member may be in the hands of an attacker, and its answer may have a megabyte. When it is
// passed on, it must not make the whole answer too large to read. The package changes only the
// values that it is given.
package sanitize

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Limits for values that are passed on.
const (
	MaxText  = 1 << 10 // bytes of a text
	MaxItems = 256     // entries of a list
)

// All cuts every text that p points at to MaxText bytes, and every list to maxItems entries. Times
// become UTC, or zero if JSON cannot express them.
func All(p any, maxItems int) {
	walk(reflect.ValueOf(p), func(v reflect.Value) {
		switch {
		case v.Kind() == reflect.String:
			v.SetString(Text(v.String(), MaxText))
		case v.Kind() == reflect.Slice && v.Len() > maxItems:
			v.Set(v.Slice3(0, maxItems, maxItems))
		case v.Type() == timeType:
			v.Set(reflect.ValueOf(Time(v.Interface().(time.Time))))
		}
	})
}

// Shift adds d to every time that p points at, unless it is zero.
func Shift(p any, d time.Duration) {
	walk(reflect.ValueOf(p), func(v reflect.Value) {
		if v.Type() == timeType && !v.Interface().(time.Time).IsZero() {
			v.Set(reflect.ValueOf(Time(v.Interface().(time.Time).Add(d))))
		}
	})
}

var timeType = reflect.TypeFor[time.Time]()

// walk calls change for v, and then for all that can be set in it.
func walk(v reflect.Value, change func(reflect.Value)) {
	change(v)
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			walk(v.Elem(), change)
		}
	case reflect.Slice:
		for i := range v.Len() {
			walk(v.Index(i), change)
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				walk(field, change)
			}
		}
	}
}

// Text cuts a text to maxBytes, the "…" at its end included.
func Text(s string, maxBytes int) string {
	const more = "…"
	if len(s) <= maxBytes {
		return s
	}
	return Cut(s, maxBytes-len(more)) + more
}

// Cut cuts a text to maxBytes, between two characters.
func Cut(s string, maxBytes int) string {
	if len(s) <= maxBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxBytes], "")
}

// Line makes one line of at most maxBytes of a text from outside, for a log, a terminal or a hook. What has an effect
// without being seen becomes a space, and a byte that is no UTF-8 a question mark.
func Line(s string, maxBytes int) string {
	const joiner = '\u200d' // of emoji
	return Cut(strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) && r != joiner {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?")), maxBytes)
}

// Time returns t in UTC, or zero if its year is outside 0 to 9999: RFC 3339, and so JSON, has no
// others.
func Time(t time.Time) time.Time {
	t = t.UTC()
	if y := t.Year(); y < 0 || y > 9999 {
		return time.Time{}
	}
	return t
}

// JSON encodes v without the escapes for web pages. With them "<" has six bytes, and a text could
// grow far beyond its limit.
func JSON(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// maxShown limits one piece of text on a terminal, in bytes. No real answer is longer.
const maxShown = 2000

// Printable makes a text safe for a terminal: unprintable characters become "?". The lines of an error with several causes
// become one.
func Printable(s string) string {
	s = strings.ReplaceAll(s, "\n", "; ")
	if len(s) > maxShown {
		s = s[:maxShown] + "…"
	}
	if !strings.ContainsFunc(s, Unprintable) {
		return s
	}
	return strings.Map(func(r rune) rune {
		if Unprintable(r) {
			return '?'
		}
		return r
	}, s)
}

// PrintableLines cleans a text and keeps its line breaks.
func PrintableLines(s string) string {
	lines := strings.Split(s, "\n")
	for i, l := range lines {
		lines[i] = Printable(l)
	}
	return strings.Join(lines, "\n")
}

// Unprintable reports whether a terminal must not get a character.
func Unprintable(r rune) bool {
	return r != ' ' && (r == utf8.RuneError || !unicode.IsPrint(r))
}
