package peering

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/avahi"
)

// Limits of what a domain publishes.
const (
	MaxServices = 256
	MaxSize     = 128 << 10 // bytes of JSON
	maxText     = 255
	maxTexts    = 64
)

// Digest identifies a text.
func Digest(text []byte) string {
	sum := sha256.Sum256(text)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// EncodeServices returns services as they are sent, and how many found no room.
func EncodeServices(services []dns.Service) (text []byte, left int) {
	var items [][]byte
	size := len("[]")
	for _, s := range services {
		item, err := json.Marshal(s)
		if size += len(item) + len(","); err != nil || size > MaxSize || len(items) == MaxServices {
			break
		}
		items = append(items, item)
	}
	return fmt.Appendf(nil, "[%s]", bytes.Join(items, []byte(","))), len(services) - len(items)
}

// DecodeServices reads the services of another domain, and leaves out those that cannot be used.
func DecodeServices(text []byte) (out []dns.Service, err error) {
	if len(text) > MaxSize {
		return nil, refuse(Oversized, "it has %d bytes, and %d are allowed", len(text), MaxSize)
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	if t, _ := dec.Token(); t != json.Delim('[') {
		return nil, refuse(Malformed, "its services are no list")
	}
	for n := 1; dec.More(); n++ {
		if n > MaxServices {
			return nil, refuse(Oversized, "it has more than %d services", MaxServices)
		}
		var s dns.Service
		if err := dec.Decode(&s); err != nil {
			return nil, refuse(Malformed, "service %d cannot be read", n)
		}
		if s = sanitizeService(s); s.Name != "" && dns.ValidType(s.Type) && len(s.Addrs) > 0 {
			out = append(out, s)
		}
	}
	return out, nil
}

func sanitizeService(s dns.Service) dns.Service {
	s.Name, s.Description = avahi.Printable(s.Name, maxText), avahi.Printable(s.Description, maxText)
	s.TXT, s.Subtypes = sanitizeTexts(s.TXT), sanitizeTexts(s.Subtypes)
	var addrs []netip.Addr
	for _, a := range s.Addrs {
		if mayBeRemote(a) && len(addrs) < MaxAddrs {
			addrs = append(addrs, a.Unmap())
		}
	}
	s.Addrs = addrs
	return s
}

func sanitizeTexts(texts []string) []string {
	texts = slices.Clone(texts[:min(len(texts), maxTexts)])
	size := 0
	for i, t := range texts {
		texts[i] = avahi.Printable(t, maxText)
		if size += len(texts[i]); size > avahi.MaxTXTs {
			return texts[:i]
		}
	}
	return texts
}

// mayBeRemote reports whether an address can be in another domain. Loopback and link-local ones would lead a
// client to its own host or link.
func mayBeRemote(a netip.Addr) bool { return a.IsGlobalUnicast() && a.Zone() == "" }
