// Package plaintext turns a file as people save it into UTF-8 with plain spaces and \n at the
// end of each line. It stands in front of every parser of files that people write, so that an
// editor, Windows or a copy from a web page changes nothing in the meaning.
//
// It neither reads files nor judges what is in them. Lines keep their numbers.
package plaintext

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// Decode converts text from UTF-8 with or without a byte order mark, UTF-16, or Windows-1252,
// which old editors write. Other spaces become plain ones. Characters without a width go, except
// the joiners that emoji and some scripts need.
func Decode(text []byte) []byte {
	text = toUTF8(text)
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

// toUTF8 recognizes the encoding by the byte order mark, or else by the bytes of the text: a letter
// in UTF-16 has a zero beside it, and Windows-1252 is hardly ever valid UTF-8.
func toUTF8(text []byte) []byte {
	switch {
	case bytes.HasPrefix(text, []byte("\xef\xbb\xbf")):
		text = text[3:]
	case bytes.HasPrefix(text, []byte("\xff\xfe")):
		return fromUTF16(text[2:], binary.LittleEndian)
	case bytes.HasPrefix(text, []byte("\xfe\xff")):
		return fromUTF16(text[2:], binary.BigEndian)
	case len(text) > 1 && text[0] != 0 && text[1] == 0:
		return fromUTF16(text, binary.LittleEndian)
	case len(text) > 1 && text[0] == 0 && text[1] != 0:
		return fromUTF16(text, binary.BigEndian)
	}
	if utf8.Valid(text) {
		return text
	}
	decoded, err := charmap.Windows1252.NewDecoder().Bytes(text)
	if err != nil {
		return text
	}
	return decoded
}

// fromUTF16 decodes text. An odd last byte, of a file that was cut, is dropped.
func fromUTF16(text []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, len(text)/2)
	for i := range units {
		units[i] = order.Uint16(text[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}
