package peer

import (
	"encoding/base64"
	"strings"
	"unicode"

	"relevo.dev/relevo/agent/util/plaintext"
)

// armoured returns what stands between the marks of that kind in a text; nil = it has no such part,
// or not all of it. Unlike [encoding/pem] it reads the text also as people mail and copy it:
// indented, with > in front of the lines, without line ends, or with dashes that a word processor
// made of hyphens.
func armoured(text []byte, kind string) []byte {
	s := strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Pd, r) {
			return '-'
		}
		return r
	}, string(plaintext.Decode(text)))
	_, s, begins := strings.Cut(s, "-BEGIN "+kind+"-")
	s, _, ends := strings.Cut(s, "-END "+kind+"-")
	if !begins || !ends {
		return nil
	}
	body, err := base64.RawStdEncoding.DecodeString(strings.Map(func(r rune) rune {
		if strings.ContainsRune("->|= \t\n", r) {
			return -1
		}
		return r
	}, s))
	if err != nil {
		return nil
	}
	return body
}
