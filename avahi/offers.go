package avahi

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxOffers limits how many services one host announces. avahi-daemon allows a client 1024
// objects, and a LAN should not carry more for one host.
const maxOffers = 1000

// offer is a service that can be announced, under a name that no other service of this host
// has.
type offer struct {
	Service
	adjustments string // what differs from the declaration
}

// instanceKey identifies a service instance in the LAN.
type instanceKey struct{ typ, name string }

// foldedKey returns the key under which DNS compares an instance: without regard to letter case.
func foldedKey(typ, name string) instanceKey { return instanceKey{typ, foldName(name)} }

// sameRecords reports whether two offers are equal apart from their texts.
func (o offer) sameRecords(other offer) bool {
	return o.Name == other.Name && o.Type == other.Type && o.Port == other.Port &&
		o.Host == other.Host && o.Addr == other.Addr && slices.Equal(o.Subtypes, other.Subtypes)
}

func (o offer) same(other offer) bool { return o.sameRecords(other) && slices.Equal(o.TXT, other.TXT) }

// buildOffers turns the declared services into offers, and numbers the names that occur twice. refused holds the reason
// for each service that cannot be announced. The same services always give the same result.
func buildOffers(want map[string]Service) (offers map[string]offer, refused map[string]string) {
	offers = make(map[string]offer, len(want))
	refused = map[string]string{}
	taken := make(map[instanceKey]bool, len(want))
	lastAlternative := map[instanceKey]string{} // where the search for a free name continues
	hosts := map[string]Service{}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		s, changes, err := want[key].Fit()
		if err == nil {
			err = claimHostLabel(hosts, s)
		}
		if err == nil && len(offers) == maxOffers {
			err = fmt.Errorf("service %s: this host announces %d services already, more are not allowed", s.Name, maxOffers)
		}
		if err != nil {
			refused[key] = err.Error()
			continue
		}
		declaredName := s.Name
		declaredKey := foldedKey(s.Type, declaredName)
		if name, ok := lastAlternative[declaredKey]; ok {
			s.Name = name
		}
		for taken[foldedKey(s.Type, s.Name)] {
			s.Name = alternativeName(s.Name)
		}
		if s.Name != declaredName {
			lastAlternative[declaredKey] = s.Name
			changes = append(changes, "another service of this host has the name "+declaredName)
		}
		taken[foldedKey(s.Type, s.Name)] = true
		offers[key] = offer{Service: s, adjustments: strings.Join(changes, "; ")}
	}
	return offers, refused
}

// claimHostLabel records the host label of s in hosts. It fails if another service has given that label another address.
func claimHostLabel(hosts map[string]Service, s Service) error {
	if s.Host == "" || !s.Addr.IsValid() {
		return nil
	}
	label := foldName(s.Host)
	if other, ok := hosts[label]; ok && other.Addr != s.Addr {
		return fmt.Errorf("service %s: the host label %s has the address %v for the service %s, it cannot be %v as well",
			s.Name, s.Host, other.Addr, other.Name, s.Addr)
	}
	hosts[label] = s
	return nil
}
