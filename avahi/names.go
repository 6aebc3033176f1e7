package avahi

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// checkName returns an error if a text cannot be an instance name, which is a DNS label in
// UTF-8.
func checkName(name string) error {
	switch {
	case name == "":
		return errors.New("it is empty")
	case len(name) > MaxName:
		return fmt.Errorf("it has %d bytes, %d are allowed", len(name), MaxName)
	case !utf8.ValidString(name):
		return errors.New("it is not UTF-8")
	case strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("it has control characters")
	}
	return nil
}

// CheckHost returns an error if resolvers would not accept a text as a host label.
func CheckHost(label string) error {
	if label == "" || len(label) > MaxName {
		return fmt.Errorf("1 to %d bytes are allowed, these are %d", MaxName, len(label))
	}
	hasOtherChars := strings.ContainsFunc(label, func(r rune) bool { return !isLetterDigitHyphen(r) })
	if hasOtherChars || hasOuterHyphen(label) {
		return errors.New("letters, digits, and hyphens within are allowed")
	}
	return nil
}

func hasOuterHyphen(s string) bool { return strings.HasPrefix(s, "-") || strings.HasSuffix(s, "-") }

func isASCIILetter(r rune) bool { return (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') }

func isLetterDigitHyphen(r rune) bool { return isASCIILetter(r) || (r >= '0' && r <= '9') || r == '-' }

// Cut shortens a text to at most n bytes, as names are cut that are too long. It cuts between
// characters, and leaves no part of an emoji (joiners, modifiers).
func Cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	for n > 0 {
		next, _ := utf8.DecodeRuneInString(s[n:])
		last, size := utf8.DecodeLastRuneInString(s[:n])
		if !modifiesPrevious(next) && last != zeroWidthJoiner {
			break
		}
		n -= size
	}
	return strings.TrimRight(s[:n], " ")
}

const (
	zeroWidthJoiner    = '\u200d'
	zeroWidthNonJoiner = '\u200c'
)

// modifiesPrevious reports whether a character changes the one before it.
func modifiesPrevious(r rune) bool {
	isSkinTone := r >= 0x1f3fb && r <= 0x1f3ff
	return r == zeroWidthJoiner || unicode.In(r, unicode.Mn, unicode.Me) || isSkinTone
}

// alternativeName returns the next name to try: "Web", "Web #2", "Web #3". avahi-daemon counts in
// the same way.
func alternativeName(name string) string {
	const maxNumber = 1_000_000
	base := name
	next := 2
	if before, digits, ok := cutLast(name, " #"); ok {
		number, err := strconv.Atoi(digits)
		canonical := err == nil && strconv.Itoa(number) == digits // no sign, no leading zero
		if canonical && number >= 2 && number < maxNumber {
			base = before
			next = number + 1
		}
	}
	suffix := " #" + strconv.Itoa(next)
	return Cut(base, MaxName-len(suffix)) + suffix
}

// cutLast cuts s around the last sep. A sep at the very beginning does not count.
func cutLast(s, sep string) (before, after string, ok bool) {
	i := strings.LastIndex(s, sep)
	if i <= 0 {
		return s, "", false
	}
	return s[:i], s[i+len(sep):], true
}

// foldName returns a name as DNS compares it: ASCII letters in lower case.
func foldName(name string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, name)
}

// Printable makes a text from the network safe to show. It returns at most n bytes, and escapes
// characters that are not visible.
func Printable(s string, n int) string {
	if len(s) <= n && !strings.ContainsFunc(s, isUnprintable) && utf8.ValidString(s) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		piece := s[i : i+size]
		switch {
		case r == utf8.RuneError && size == 1:
			piece = fmt.Sprintf(`\x%02x`, s[i])
		case isUnprintable(r):
			piece = strings.Trim(strconv.QuoteRune(r), "'")
		}
		if b.Len()+len(piece) > n {
			break
		}
		b.WriteString(piece)
		i += size
	}
	return b.String()
}

// isUnprintable reports whether a character moves the cursor, changes the direction of writing,
// or is invalid. Joiners and variation selectors are allowed, because emoji and Persian need them.
func isUnprintable(r rune) bool {
	return !unicode.IsGraphic(r) && r != zeroWidthJoiner && r != zeroWidthNonJoiner && !unicode.Is(unicode.Variation_Selector, r)
}

// escapeLabel escapes a label into the presentation format of DNS: a backslash before special characters, and \DDD
// for bytes outside printable ASCII. The library compares names in this form.
func escapeLabel(label string) string {
	var b strings.Builder
	for i := range len(label) {
		switch c := label[i]; {
		case strings.IndexByte(`. '@;()"\`, c) >= 0:
			b.WriteByte('\\')
			b.WriteByte(c)
		case c < ' ' || c > '~':
			fmt.Fprintf(&b, `\%03d`, c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}

// unescape decodes the escapes of the presentation format of DNS: \X for the character X, and \DDD for a decimal byte.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' || i+1 >= len(s) {
			b.WriteByte(s[i])
			continue
		}
		i++
		if i+2 < len(s) && isDigit(s[i]) && isDigit(s[i+1]) && isDigit(s[i+2]) {
			if n := int(s[i]-'0')*100 + int(s[i+1]-'0')*10 + int(s[i+2]-'0'); n < 256 {
				b.WriteByte(byte(n))
				i += 2
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }
