package avahi

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// Entry is a service that was found. Its texts can be shown safely: characters that are not
// visible are escaped.
type Entry struct {
	Name  string
	Type  string
	Host  string // the host label, without .local
	Addr  netip.Addr
	Port  int
	TXT   []string
	Local bool // this host announces it, as far as that can be known
}

// Value returns the value of a TXT key, "" if there is none.
func (e Entry) Value(key string) string {
	for _, t := range e.TXT {
		if k, v, _ := strings.Cut(t, "="); strings.EqualFold(k, key) {
			return v
		}
	}
	return ""
}

// Limits on the memory for one service of another host: maxTexts in TXT strings, the others in bytes. A DNS label of 63 bytes
// becomes four times as long if everything in it is escaped.
const (
	maxShownName     = 4 * MaxName
	maxShownText     = 2 * MaxTXT
	maxTexts         = 64
	maxTotalTextSize = 1600
)

// sanitize sanitizes an entry from the network: it escapes and limits the texts. It returns false if the entry is invalid.
func (e Entry) sanitize() (Entry, bool) {
	reachable := e.Addr.IsValid() && !e.Addr.IsUnspecified() && !e.Addr.IsMulticast() && !e.Addr.IsLoopback()
	if e.Name == "" || !ValidType(e.Type) || !validPort(e.Port) || !reachable {
		return e, false
	}
	e.Name = Printable(e.Name, maxShownName)
	e.Host = Printable(e.Host, maxShownName)
	e.Addr = e.Addr.Unmap().WithZone("")
	var kept []string
	totalSize := 0
	for _, text := range e.TXT {
		if text == "" || len(text) > MaxTXT {
			continue // a service without texts has one empty text
		}
		text = Printable(text, maxShownText)
		totalSize += len(text)
		if totalSize > maxTotalTextSize || len(kept) == maxTexts {
			break
		}
		kept = append(kept, text)
	}
	e.TXT = kept
	return e, true
}

func (e Entry) equal(o Entry) bool {
	return e.Name == o.Name && e.Type == o.Type && e.Host == o.Host && e.Addr == o.Addr &&
		e.Port == o.Port && e.Local == o.Local && slices.Equal(e.TXT, o.TXT)
}

func compareEntries(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name), a.Addr.Compare(b.Addr), cmp.Compare(a.Port, b.Port))
}
