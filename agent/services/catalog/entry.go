package catalog

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/avahi"
)

// Origin names the source of an entry. Exactly one source declares the entries of an origin.
type Origin string

const (
	Agent      Origin = "agent"      // the agent itself
	File       Origin = "file"       // a file of an administrator, or avahi-ps
	Kubernetes Origin = "kubernetes" // a Service of Kubernetes
	Cloudy     Origin = "cloudy"     // another host's service from Cloudy's ring; never announced by us
)

// origins lists the most important ones first: the others are left out first if there is no
// room.
var origins = []Origin{Agent, File, Kubernetes, Cloudy}

// Health is the state of a service as its owner knows it.
type Health string

// Only services that are OK or Unchecked are announced.
const (
	OK        Health = "ok"        // its check passes
	Unchecked Health = "unchecked" // nothing checks it
	Checking  Health = "checking"  // the first check is still running
	Failing   Health = "failing"   // its check fails
	Refused   Health = "refused"   // it cannot be announced
)

type Entry struct {
	// ID identifies an entry within its origin: a path, or namespace/name/port. It stays the
	// same as long as the service exists, whatever else changes.
	ID          string       `json:"id"`
	Name        string       `json:"name"`         // instance name as configured
	As          string       `json:"as,omitempty"` // instance name as announced, if that is different
	Type        string       `json:"type"`         // such as _http._tcp
	Subtypes    []string     `json:"subtypes,omitempty"`
	Description string       `json:"description,omitempty"`
	Node        string       `json:"node,omitempty"` // the host that offers it: for Cloudy a member of its ring, else the owner
	Host        string       `json:"host,omitempty"` // host name for Addrs without .local; "" = that of the node
	Addrs       []netip.Addr `json:"addrs,omitempty"`
	Names       []string     `json:"names,omitempty"`   // host names that people have asked for, without .local; Host is the first
	Taken       []string     `json:"taken,omitempty"`   // those among Host and Names that are left to another device
	ByName      bool         `json:"by_name,omitempty"` // it answers only under Host, not at its address
	Barred      bool         `json:"barred,omitempty"`  // its source knows that it cannot be announced
	Port        int          `json:"port"`              // 0 = none, or unknown in Cloudy's ring
	TXT         []string     `json:"txt,omitempty"`
	Exact       [][]byte     `json:"txt_bytes,omitempty"` // what TXT shows with escapes; nil = it has none
	Origin      Origin       `json:"origin"`
	Health      Health       `json:"health"`
	// Why gives the reason if Health is not OK, or if the entry is announced differently.
	Why string `json:"why,omitempty"`
	// Since is when Health last changed, by the owner's wall clock.
	Since time.Time `json:"since,omitzero"`
	// Domain is the cluster to which it belongs; "" = this one.
	Domain string `json:"domain,omitempty"`
	// MicroCloud is set for entries from Cloudy. Public means that our community may see this
	// one.
	MicroCloud string `json:"micro_cloud,omitempty"`
	Public     bool   `json:"public,omitempty"`
	// Marked and Withheld tell that its source asks for other domains to see it, or forbids that.
	// Published is what the owner's catalog makes of them.
	Marked, Withheld bool `json:"-"`
	Published        bool `json:"published,omitempty"`

	// Owner is the member that sent the entry.
	Owner string `json:"-"`
}

// Announced reports whether the owner should announce the entry. That includes refused ones,
// which are tried again.
func (e Entry) Announced() bool {
	return e.Origin != Cloudy && !e.Barred && (e.Health == OK || e.Health == Unchecked || e.Health == Refused)
}

// HeldNames returns the host names that lead to the entry.
func (e Entry) HeldNames() []string {
	if !e.Announced() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(e.Names), func(name string) bool { return slices.Contains(e.Taken, name) })
}

// ShownHost returns Host or, if another device has that, the next of its names, or "".
func (e Entry) ShownHost() string {
	if !slices.Contains(e.Taken, strings.ToLower(e.Host)) {
		return e.Host
	}
	return cmp.Or(e.HeldNames()...)
}

// Key identifies an entry among those of its owner.
func (e Entry) Key() string { return string(e.Origin) + "/" + e.ID }

// Shown returns the name that other hosts see.
func (e Entry) Shown() string { return cmp.Or(e.As, e.Name) }

// Limits for an entry and for an owner, in bytes unless noted. An owner may have as much as one
// host can announce.
const (
	maxText    = 255
	maxWhy     = 300
	maxAddrs   = 8 // entries
	maxTXTs    = 64
	maxTXTSum  = avahi.MaxTXTs // the previous release keeps as much
	maxEntries = 1000
	maxList    = 384 << 10 // as sent; the peer port accepts 1 MiB
)

// clean limits an entry, and removes characters that could control a terminal or a web page. It
// returns false if the entry is not valid.
func (e Entry) clean() (Entry, bool) {
	text := func(s *string, n int) { *s = avahi.Printable(*s, n) }
	text(&e.ID, maxText)
	text(&e.Name, maxText)
	text(&e.As, maxText)
	text(&e.Type, maxText)
	text(&e.Description, maxText)
	text(&e.Node, maxText)
	text(&e.Host, maxText)
	text(&e.Domain, maxText)
	text(&e.MicroCloud, maxText)
	text(&e.Why, maxWhy)
	if e.Name == "" || e.Type == "" || e.ID == "" || e.Port < 0 || e.Port > 65535 {
		return e, false
	}
	switch e.Origin {
	case Agent, File, Kubernetes, Cloudy:
	default:
		return e, false
	}
	switch e.Health {
	case OK, Unchecked, Checking, Failing, Refused:
	default:
		e.Health = Unchecked // from a newer agent
	}
	e.Addrs = slices.Clone(e.Addrs[:min(len(e.Addrs), maxAddrs)])
	e.Addrs = slices.DeleteFunc(e.Addrs, func(a netip.Addr) bool { return !a.IsValid() })
	for i := range e.Addrs {
		e.Addrs[i] = e.Addrs[i].Unmap().WithZone("")
	}
	exact := e.Texts()
	e.TXT, e.Exact = texts(exact), nil
	if exact = exact[:len(e.TXT)]; !slices.Equal(exact, e.TXT) {
		for _, t := range exact {
			e.Exact = append(e.Exact, []byte(t[:min(len(t), maxText)]))
		}
	}
	e.Subtypes = texts(e.Subtypes)
	e.Names, e.Taken = hostLabels(e.Names), hostLabels(e.Taken)
	e.Since = e.Since.UTC().Truncate(time.Second)
	if y := e.Since.Year(); y < 1 || y > 9999 {
		e.Since = time.Time{} // JSON cannot hold other years
	}
	return e, true
}

// Texts returns the texts as their owner has declared them. They may have any bytes, and are not for showing.
func (e Entry) Texts() []string {
	if e.Exact == nil {
		return e.TXT
	}
	out := make([]string, len(e.Exact))
	for i, t := range e.Exact {
		out[i] = string(t)
	}
	return out
}

func texts(list []string) (out []string) {
	total := 0
	for _, t := range list {
		t = avahi.Printable(t, maxText)
		if total += len(t); total > maxTXTSum || len(out) == maxTXTs {
			break
		}
		out = append(out, t)
	}
	return out
}

// hostLabels returns the valid ones in a list, within the limit.
func hostLabels(list []string) (valid []string) {
	for _, label := range list {
		if avahi.CheckHost(label) == nil && len(valid) < maxEntries {
			valid = append(valid, label)
		}
	}
	return valid
}

// same compares all that the sources declare, so not Since.
func same(a, b Entry) bool {
	return a.ID == b.ID && a.Name == b.Name && a.As == b.As && a.Type == b.Type && a.Description == b.Description && a.Node == b.Node && a.Host == b.Host &&
		a.Port == b.Port && a.Origin == b.Origin && a.Health == b.Health && a.Why == b.Why && a.Domain == b.Domain && a.MicroCloud == b.MicroCloud &&
		a.Public == b.Public && a.Marked == b.Marked && a.Withheld == b.Withheld && slices.Equal(a.Addrs, b.Addrs) && slices.Equal(a.Texts(), b.Texts()) && slices.Equal(a.Subtypes, b.Subtypes) &&
		slices.Equal(a.Names, b.Names) && a.ByName == b.ByName && a.Barred == b.Barred
}

// compare orders entries by type, then name, then node.
func compare(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Shown(), b.Shown()), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Owner, b.Owner),
		cmp.Compare(a.Port, b.Port), cmp.Compare(a.Origin, b.Origin), cmp.Compare(a.ID, b.ID))
}
