package avahi

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"
)

// The limits, in bytes. 63 and 255 are those of DNS. 1300 is the most that DNS-SD recommends
// (RFC 6763, 6.2): an announcement still fits into one packet of Ethernet.
const (
	MaxName = 63
	MaxTXT  = 255
	MaxTXTs = 1300 // each string counts with its length byte
)

// maxSubtypes limits the subtypes of one service. With them a service stays far below the 32
// entries that avahi-daemon allows in a group.
const maxSubtypes = 16

// Service is a service to announce.
type Service struct {
	Name     string   // instance name: UTF-8, at most 63 bytes
	Type     string   // such as _http._tcp
	Subtypes []string // such as _printer
	Port     int      // 0 = it has none, as _device-info._tcp
	TXT      []string // key=value or key, at most 255 bytes each and 1300 together
	// Host and Addr announce an address that is not this host's own, such as a virtual IP,
	// under its own host label. "" = this host. A Host without an Addr refers to a label that
	// is announced elsewhere, or by [Announcements.PublishHosts].
	Host string
	Addr netip.Addr
}

// Check returns an error if the service cannot be announced exactly as it is.
func (s Service) Check() error {
	_, notes, err := s.Fit()
	if err == nil && len(notes) > 0 {
		err = fmt.Errorf("service %s: %s", Printable(s.Name, MaxName), strings.Join(notes, "; "))
	}
	return err
}

// Fit returns the service as it can be announced. It cuts a name that is too long and drops
// texts for which there is no room; notes lists what it changed. A service that cannot be
// announced at all is an error.
func (s Service) Fit() (fitted Service, notes []string, err error) {
	invalid := func(format string, args ...any) (Service, []string, error) {
		return Service{}, nil, fmt.Errorf("service %s: %w", Printable(s.Name, MaxName), fmt.Errorf(format, args...))
	}
	if len(s.Name) > MaxName && utf8.ValidString(s.Name) {
		notes = append(notes, fmt.Sprintf("the name is cut: it has %d bytes, %d are allowed", len(s.Name), MaxName))
		s.Name = Cut(s.Name, MaxName)
	}
	if err := checkName(s.Name); err != nil {
		return invalid("the name is invalid: %w", err)
	}
	if !ValidType(s.Type) {
		return invalid("type %s: something like _http._tcp or _sip._udp is allowed", Printable(s.Type, MaxName))
	}
	if !validPort(s.Port) {
		return invalid("port %d: 0 to 65535 is allowed", s.Port)
	}
	if s.Addr.IsValid() && s.Host == "" {
		return invalid("an address needs a host label of its own")
	}
	if s.Host != "" {
		if err := CheckHost(s.Host); err != nil {
			return invalid("host label %s: %w", Printable(s.Host, MaxName), err)
		}
	}
	if s.Addr.IsUnspecified() || s.Addr.IsMulticast() || s.Addr.Zone() != "" {
		return invalid("%v is no address that a host can be reached at", s.Addr)
	}
	s.Addr = s.Addr.Unmap()
	s.Subtypes = slices.Compact(slices.Sorted(slices.Values(s.Subtypes)))
	if len(s.Subtypes) > maxSubtypes {
		return invalid("%d subtypes, %d are allowed", len(s.Subtypes), maxSubtypes)
	}
	for _, t := range s.Subtypes {
		if !ValidSubtype(t) {
			return invalid("subtype %s: something like _printer is allowed", Printable(t, MaxName))
		}
	}
	txt, left := fitTXT(s.TXT)
	s.TXT = txt
	return s, append(notes, left...), nil
}

func validPort(port int) bool { return port >= 0 && port <= math.MaxUint16 }

// fitTXT keeps the texts that are valid and for which there is room, in their order. notes explains each text that is
// left out. After maxNotes of those it gives up on the remaining texts.
func fitTXT(txt []string) (kept, notes []string) {
	const maxNotes = 8
	for _, t := range txt {
		next, err := AddTXT(kept, t)
		if err != nil {
			notes = append(notes, err.Error())
			if len(notes) == maxNotes {
				return kept, append(notes, "and perhaps more")
			}
		}
		kept = next
	}
	return kept, notes
}

// AddTXT appends text to the texts of a service. If text is invalid or there is no room for it, AddTXT returns the
// texts unchanged, and an error that says why.
func AddTXT(texts []string, text string) ([]string, error) {
	const maxShownKey = 40
	err := checkTXT(text)
	total := 1 + len(text) // each text has a length byte
	for _, other := range texts {
		total += 1 + len(other)
	}
	if err == nil && total > MaxTXTs {
		err = fmt.Errorf("all texts together would have %d bytes, %d are allowed", total, MaxTXTs)
	}
	if err != nil {
		key, _, _ := strings.Cut(text, "=")
		return texts, fmt.Errorf("the text %s is left out: %w", Printable(key, maxShownKey), err)
	}
	return append(texts, text), nil
}

// checkTXT returns an error if a string cannot be a text of a service (RFC 6763, 6.4). A value
// may have any bytes, a key may not.
func checkTXT(t string) error {
	key, _, _ := strings.Cut(t, "=")
	switch {
	case key == "":
		return errors.New("a text is key=value")
	case len(t) > MaxTXT:
		return fmt.Errorf("it has %d bytes, %d are allowed", len(t), MaxTXT)
	case strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r > '~' }):
		return errors.New("a key has printable ASCII only")
	}
	return nil
}
