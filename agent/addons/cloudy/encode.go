package cloudy

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/addons/cloudy/bz2"
	"relevo.dev/relevo/agent/util/sanitize"
)

// MaxTag is the longest possible tag if there is no other: Serf allows 512 bytes for all tags,
// needs 14 of them itself, and base64 uses groups of four.
const MaxTag = 496

// Here describes the host that writes the list, for entries that lack such details.
type Here struct {
	Node       string     // its name
	Cloud      string     // name of the community's cloud; "" = guifi, as in Cloudy
	MicroCloud string     // the cluster's name
	Addr       netip.Addr // IPv4
}

// Left is an entry that is not in the list, with the reason.
type Left struct {
	Entry Entry
	Why   string
}

// extraTries limits how many services are tried one by one when the list is nearly full.
const extraTries = 8

// Limits for the texts of a service, in bytes, so that one cannot take the room of five.
const (
	wireText = 64
	wireTXT  = 160
)

// service is an entry as Cloudy writes it. The order of the keys matters: Cloudy's scripts
// search for "s":"TYPE" before "p":"PORT" with grep.
type service struct {
	Type        string `json:"s"`
	Description string `json:"d"`
	Host        string `json:"m"`
	Addr        string `json:"i"`
	Port        string `json:"p"`
	MicroCloud  string `json:"e"`
	TXT         string `json:"t"`
}

// Encode returns the tag for entries, at most limit bytes long (0 = [MaxTag]); "" if there is
// nothing to write. If not all entries fit, the oldest stay, so that a new one cannot replace
// what the community already knows. The order of entries does not matter. Entries that came
// from Cloudy are skipped.
func Encode(entries []Entry, here Here, limit int) (tag string, left []Left) {
	limit = cmp.Or(limit, MaxTag)
	entries = slices.Clone(entries)
	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Or(a.Since.Compare(b.Since), compareEntries(a, b)) })
	var all []encodedEntry
	seen := map[service]bool{}
	for _, e := range entries {
		if e.Origin == OriginCloudy {
			continue
		}
		s := toService(e, here)
		why := s.whyUnlistable()
		key := service{Type: s.Type, Addr: s.Addr, Port: s.Port}
		if why == "" && seen[key] {
			why = "another service has the same type, address and port"
		}
		if why != "" {
			left = append(left, Left{e, why})
			continue
		}
		seen[key] = true
		all = append(all, encodedEntry{e, s})
	}
	fits := func(list []encodedEntry) bool {
		tag = compressTag(list)
		return len(tag) <= limit
	}
	// Find how many entries from the front fit: double the number, then bisect.
	low, high := 0, min(16, len(all))
	for high < len(all) && fits(all[:high]) {
		low, high = high, min(2*high, len(all))
	}
	if high == len(all) && fits(all) {
		return tag, left
	}
	for high-low > 1 {
		if half := (low + high) / 2; fits(all[:half]) {
			low = half
		} else {
			high = half
		}
	}
	// Then try a few shorter ones from the rest. Each try costs as much as a whole list.
	list, full := slices.Clone(all[:low]), []Entry(nil)
	for i, o := range all[low:] {
		if i < extraTries && fits(append(list, o)) {
			list = append(list, o)
		} else {
			full = append(full, o.entry)
		}
	}
	for _, e := range full {
		left = append(left, Left{e, fmt.Sprintf("the list is full: %d services in %d bytes", len(list), limit)})
	}
	return compressTag(list), left
}

// toService converts an entry and makes it safe to write. Details that our own entries lack
// come from here.
func toService(e Entry, here Here) service {
	s := service{
		Type:        bareType(e.Type),
		Description: cmp.Or(safeForCloudy(e.Description, wireText), safeForCloudy(e.Name, wireText)),
		Host:        safeForCloudy(e.Host, wireText),
		MicroCloud:  safeForCloudy(e.MicroCloud, wireText),
		TXT:         joinTXT(e.TXT, wireTXT),
	}
	if e.Port > 0 {
		s.Port = strconv.Itoa(e.Port)
	}
	for _, a := range e.Addrs {
		if a = a.Unmap(); a.Is4() && isReachable(a) {
			s.Addr = a.String()
			break
		}
	}
	if e.Origin == OriginCloudy {
		return s
	}
	s.Host = cmp.Or(s.Host, safeForCloudy(cmp.Or(e.Node, here.Node), wireText)+"."+safeForCloudy(cmp.Or(here.Cloud, defaultCloud), wireText)+".local")
	s.MicroCloud = cmp.Or(s.MicroCloud, safeForCloudy(here.MicroCloud, wireText))
	if len(e.Addrs) == 0 && here.Addr.Is4() {
		s.Addr = here.Addr.String()
	}
	return s
}

func (s service) whyUnlistable() string {
	port, _ := strconv.Atoi(s.Port)
	switch {
	case s.Type == "":
		return "it has no type"
	case s.Description == "":
		return "it has no name"
	case port < 1 || port > 65535:
		return "it has no port from 1 to 65535"
	case s.Addr == "":
		return "it has no IPv4 address, and Cloudy supports no other"
	}
	return ""
}

type encodedEntry struct {
	entry Entry
	service
}

// compressTag writes the tag. It sorts the services, which also makes the result shorter, because
// similar ones stand together.
func compressTag(list []encodedEntry) string {
	if len(list) == 0 {
		return ""
	}
	services := make([]service, len(list))
	for i, o := range list {
		services[i] = o.service
	}
	slices.SortFunc(services, func(a, b service) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Description, b.Description), cmp.Compare(a.Addr, b.Addr), cmp.Compare(a.Port, b.Port))
	})
	text, _ := sanitize.JSON(services) // As jq -c writes it. Texts always encode.
	return base64.StdEncoding.EncodeToString(bz2.Compress(text))
}
