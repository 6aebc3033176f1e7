// Package plaintext turns a file as people save it into UTF-8 with plain spaces and \n at the
// end of each line. It stands in front of every parser of files that people write, so that an
// editor, Windows or a copy from a web page changes nothing in the meaning.
//
// It neither reads files nor judges what is in them. Lines keep their numbers.
package plaintext

import (
	"bytes"
	"strings"
	"unicode"
	"unicode/utf8"

	encodings "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// SaveAsUTF8 completes a message about a file or a value for which [IsGarbled] is true.
const SaveAsUTF8 = "has text in another encoding: save the file as UTF-8"

// IsGarbled reports whether a result of [Decode] shows that the file has another encoding: it has U+FFFD, or the
// zero bytes of UTF-16 without a byte order mark. In a comment that does no harm, but a value has to be refused.
func IsGarbled(text string) bool { return strings.ContainsAny(text, "\uFFFD\x00") }

// Decode converts text from UTF-8, or from UTF-16 with a byte order mark. Any other byte becomes U+FFFD. Other spaces
// become plain ones. Characters without a width go, except the joiners that emoji and some scripts need.
func Decode(raw []byte) []byte {
	text, _, _ := transform.Bytes(encodings.BOMOverride(encodings.UTF8.NewDecoder()), raw) // it replaces, and never fails
	if isPlain(text) {
		return text
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.Map(func(r rune) rune {
		switch {
		case r == '\r':
			return '\n'
		case unicode.Is(unicode.Zs, r):
			return ' '
		case strings.ContainsRune("\ufeff\u200b\u2060\u00ad\u200e\u200f", r):
			return -1
		}
		return r
	}, text)
}

// isPlain reports whether Decode has nothing to change, which is so for most files.
func isPlain(text []byte) bool {
	return !bytes.ContainsFunc(text, func(r rune) bool { return r == '\r' || r >= utf8.RuneSelf })
}
