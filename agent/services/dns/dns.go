// Package dns gives services names below .internal, and answers DNS for them.
//
//	names.go   a service, and its name
//	zone.go    all names, and what is there
//	answer.go  the answer to a question
//	guard.go   who may ask, how often, and how large an answer may be
//	server.go  the sockets; all other files are pure
package dns

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"strings"
	"unicode"

	"golang.org/x/net/idna"
	"golang.org/x/text/unicode/norm"
)

// Any stands in the place of a domain for all that are known.
const Any = "any"

const (
	top      = "internal"
	maxLabel = 63
)

// Service is one place of a service that lives. Its JSON is all that another domain learns of it.
type Service struct {
	Name        string       `json:"name"`
	Type        string       `json:"type"` // such as _http._tcp
	Subtypes    []string     `json:"subtypes,omitempty"`
	Description string       `json:"description,omitempty"`
	Addrs       []netip.Addr `json:"addrs"`
	Port        uint16       `json:"port"`
	TXT         []string     `json:"txt,omitempty"`
}

// Host returns the name of a service in DNS, such as photos.home.internal.
func Host(service, domain string) string { return Label(service) + "." + domain + "." + top }

// Label makes a label for a host name of any text: "Cámara (2)" becomes camara-2. Other scripts become
// what a browser makes of them. A text that is too long, or has no letter or digit, gets a checksum.
func Label(name string) string {
	words := strings.Join(strings.FieldsFunc(strings.ToLower(name), func(r rune) bool {
		return !unicode.In(r, unicode.Letter, unicode.Digit, unicode.Mark)
	}), "-")
	label := strings.Map(func(r rune) rune {
		if unicode.IsMark(r) {
			return -1
		}
		return r
	}, norm.NFD.String(words))
	if strings.ContainsFunc(label, func(r rune) bool { return r > unicode.MaxASCII }) {
		label, _ = idna.Punycode.ToASCII(norm.NFC.String(words)) // the result is checked below
	}
	if label = strings.Trim(label, "-"); !plain(label) {
		label = "service"
	} else if len(label) <= maxLabel {
		return label
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%.54s-%x", label, sum[:4])
}

// plain reports whether s has small letters, digits, hyphens and underscores, and nothing else.
func plain(s string) bool {
	return s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-_") == ""
}

// ValidType reports whether t has the form _name._tcp or _name._udp.
func ValidType(t string) bool {
	name, protocol, _ := strings.Cut(strings.ToLower(t), ".")
	return plain(name) && name[0] == '_' && len(name) <= maxLabel && (protocol == "_tcp" || protocol == "_udp")
}
