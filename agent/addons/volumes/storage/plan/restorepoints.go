package plan

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// RestorePoint is a copy, or set-aside data, that a workload can be restored from.
type RestorePoint struct {
	Location *HostInfo
	Number   int    // of a generation
	Aside    string // or the name of data that is not in use
	steps.Copy
}

// Name returns what `relevo app restore --copy` takes.
func (p RestorePoint) Name() string {
	return p.Location.Host + "/" + cmp.Or(p.Aside, strconv.Itoa(p.Number))
}

// Content returns what tells the point from other data that has had its name, as on a host with a new disk.
func (p RestorePoint) Content() string {
	if p.WasSetAside() { // It has no checksum.
		return p.Name() + " " + p.At.UTC().String()
	}
	return p.Location.Host + " " + p.Sum
}

// WasSetAside reports whether the data was in use once, and is no copy.
func (p RestorePoint) WasSetAside() bool { return p.Aside != "" && !steps.IsInherited(p.Aside) }

// RestorePoints lists the copies and the set-aside data on some hosts, each host's oldest first. The data in use on
// the primary is left out.
func (r *Record) RestorePoints(hosts []HostInfo) (points []RestorePoint) {
	for i := range hosts {
		host := &hosts[i]
		for _, n := range slices.Sorted(maps.Keys(host.Copies)) {
			points = append(points, RestorePoint{Location: host, Number: n, Copy: host.Copies[n]})
		}
		for _, name := range slices.Sorted(maps.Keys(host.Asides)) {
			// A host lists its live directory, "data", among the set-aside ones.
			inUse := name == "data" && host.Host == r.Primary.Host
			if !inUse {
				points = append(points, RestorePoint{Location: host, Aside: name, Copy: host.Asides[name]})
			}
		}
	}
	return points
}

// NewestCopy returns the most recent copy on any of the hosts. Clocks may be wrong, so it compares the revisions at
// which the copies were made, then prefers the host that the record names, and only then compares times.
func (r *Record) NewestCopy(hosts []HostInfo) (best RestorePoint, found bool) {
	preference := func(point RestorePoint) int {
		if r.Copy != nil && r.Copy.Place.Host == point.Location.Host {
			return 1
		}
		return 0
	}
	for i := range hosts {
		host := &hosts[i]
		newest := host.Newest
		number := host.NewestNumber()
		for _, stale := range r.Stale {
			if stale.Place.Host == host.Host && stale.EqualCopy != nil && host.HasData { // The data left behind by a move counts as a copy.
				newest = stale.EqualCopy
				number = 0 // It gets one when it is retired.
			}
		}
		if newest == nil {
			continue
		}
		point := RestorePoint{Location: host, Number: number, Copy: *newest}
		// Epoch and Serial are the major and minor number of the record's revision when the copy was made.
		byRevision := 0
		if point.Serial != 0 && best.Serial != 0 { // Older releases have stored no revision.
			byRevision = cmp.Or(cmp.Compare(point.Epoch, best.Epoch), cmp.Compare(point.Serial, best.Serial))
		}
		if !found || cmp.Or(byRevision, preference(point)-preference(best), point.At.Compare(best.At)) > 0 {
			best = point
			found = true
		}
	}
	return best, found
}
