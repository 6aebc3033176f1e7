package cloudy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// searchResult is a service as Cloudy's page reads it.
type searchResult struct {
	NodeID string `json:"node_id"`
	service
}

// search prints matching services, for each backend in the order of Cloudy's script: memory
// (Avahi) as lines, serf as one line of JSON. Cloudy's page reads standard error as well, and
// only the first line. So the JSON comes first, and is printed even after an error.
func (s *Standin) search(ctx context.Context, args []string) error {
	args = append(slices.Clone(args), "", "")
	entries, err := s.Lister.Entries(ctx)
	if err != nil {
		err = fmt.Errorf("search: %w", err)
	}
	_, addr, _ := s.address() // if it is unknown, our services are shown without an address
	here := Here{Node: s.Node, Cloud: s.Settings.Cloud, MicroCloud: s.Settings.MicroCloud, Addr: addr}
	list := filterEntries(entries, here, args[0], args[1])
	for _, b := range s.Settings.Backends {
		switch b {
		case "memory":
			for _, f := range list {
				if f.entry.Origin != OriginCloudy {
					fmt.Fprintln(s.Stdout, browseLine(f))
				}
			}
		case "serf":
			out := make([]searchResult, 0, len(list))
			for _, f := range list {
				if !f.entry.Local {
					out = append(out, searchResult{safeForCloudy(cmp.Or(f.entry.Node, s.Node), maxText), f.service})
				}
			}
			text, _ := sanitize.JSON(out) // Texts always encode.
			fmt.Fprintf(s.Stdout, "%s\n", text)
		default:
			if err == nil {
				err = fmt.Errorf("search: there is no %.20q here, only serf and avahi", b)
			}
		}
	}
	return err
}

// filterEntries returns the services of a type and a host; "" and "." match all. The host may be given
// with or without its domain.
func filterEntries(entries []Entry, here Here, kind, host string) []encodedEntry {
	var list []encodedEntry
	for _, e := range slices.SortedFunc(slices.Values(entries), compareEntries) {
		s := toService(e, here)
		name, _, _ := strings.Cut(s.Host, ".")
		if s.Type == "" || kind != "" && kind != "." && !strings.EqualFold(bareType(kind), s.Type) ||
			host != "" && host != "." && !strings.EqualFold(host, s.Host) && !strings.EqualFold(host, name) {
			continue
		}
		list = append(list, encodedEntry{e, s})
	}
	return list
}

// browseLine formats a service as Cloudy extracts it from the output of avahi-browse:
// type;name;host;address;port;txt.
func browseLine(o encodedEntry) string {
	name := sanitizeForeign(o.entry.Name, maxName)
	return fmt.Sprintf(`_%s._tcp;%s;%s;%s;%s;"%s"`, o.Type, escapeLikeAvahi(name), o.Host, o.Addr, o.Port, o.TXT)
}

// escapeLikeAvahi writes a name like avahi-browse: special bytes as a backslash and three decimal
// digits. Cloudy's page decodes only this form, so dots and backslashes are written this way,
// too.
func escapeLikeAvahi(name string) string {
	var b strings.Builder
	for i := range len(name) {
		c := name[i]
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "\\%03d", c)
		}
	}
	return b.String()
}
