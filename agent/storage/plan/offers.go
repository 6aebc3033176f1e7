package plan

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/storage/steps"
)

// Offer is something on a disk that an application can start from.
type Offer struct {
	Where  *HostInfo
	Number int    // of a generation
	Aside  string // or the name of data that is not in use
	steps.Copy
}

// Name returns what `relevo app restore --copy` takes.
func (o Offer) Name() string { return o.Where.Host + "/" + cmp.Or(o.Aside, strconv.Itoa(o.Number)) }

// Offers lists what the hosts have, each host's oldest first.
func (r *Record) Offers(hosts []HostInfo) (offers []Offer) {
	for i := range hosts {
		host := &hosts[i]
		for _, n := range slices.Sorted(maps.Keys(host.Copies)) {
			offers = append(offers, Offer{Where: host, Number: n, Copy: host.Copies[n]})
		}
		for _, name := range slices.Sorted(maps.Keys(host.Asides)) {
			if name != "data" || host.Host != r.On.Host {
				offers = append(offers, Offer{Where: host, Aside: name, Copy: host.Asides[name]})
			}
		}
	}
	return offers
}

// Newest returns the last generation that was made, with Number 0. The revisions on the disks decide before any clock does.
func (r *Record) Newest(hosts []HostInfo) (best Offer, found bool) {
	recorded := func(o Offer) int {
		if r.Copy != nil && r.Copy.Place.Host == o.Where.Host {
			return 1
		}
		return 0
	}
	for i := range hosts {
		host, newest := &hosts[i], hosts[i].Newest
		for _, s := range r.Stale {
			if s.Place.Host == host.Host && s.Same != nil && host.HasData { // A move has just left it there.
				newest = s.Same
			}
		}
		if newest == nil {
			continue
		}
		o := Offer{Where: host, Copy: *newest}
		order := 0
		if o.Serial != 0 && best.Serial != 0 { // An older release stores no revision.
			order = cmp.Or(cmp.Compare(o.Epoch, best.Epoch), cmp.Compare(o.Serial, best.Serial))
		}
		if !found || cmp.Or(order, recorded(o)-recorded(best), o.At.Compare(best.At)) > 0 {
			best, found = o, true
		}
	}
	return best, found
}
