package notify

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/notify/target"
	"relevo.dev/relevo/agent/api"
)

const (
	maxTargets = 8
	maxRemoved = 256
	idLength   = 6
)

// record is a target as it is stored. Without a URL it marks a removal, for the members that were off.
type record struct {
	ID        string `json:"id"`     // random, so that it reveals nothing
	Number    uint32 `json:"number"` // orders the additions and removals
	URL       string `json:"url,omitempty"`
	Heartbeat bool   `json:"heartbeat,omitempty"`
}

// book has the records, newest first. Members merge their books in any order, and a removal is never undone.
type book []record

// IsID reports whether text has the form of a target's ID, and so may be logged.
func IsID(text string) bool {
	return len(text) == idLength && strings.Trim(text, "0123456789abcdef") == ""
}

func (b book) merge(other book) book {
	all := slices.DeleteFunc(slices.Concat(b, other), func(r record) bool { return !IsID(r.ID) || len(r.URL) > target.MaxURL })
	slices.SortStableFunc(all, func(x, y record) int {
		return cmp.Or(cmp.Compare(x.ID, y.ID), cmp.Compare(x.URL, y.URL), cmp.Compare(y.Number, x.Number))
	})
	all = slices.CompactFunc(all, func(x, y record) bool { return x.ID == y.ID })
	slices.SortStableFunc(all, func(x, y record) int { return cmp.Or(cmp.Compare(y.Number, x.Number), cmp.Compare(x.ID, y.ID)) })
	var active, removed int
	return slices.DeleteFunc(all, func(r record) bool {
		if r.URL == "" {
			removed++
			return removed > maxRemoved
		}
		active++
		return active > 2*maxTargets // both sides of a partition may have added some
	})
}

func (b book) nextNumber() uint32 {
	if len(b) == 0 {
		return 1
	}
	return b[0].Number + 1
}

// digest leaves the URLs out, since guests see it; "" = the book is empty.
func (b book) digest() string {
	if len(b) == 0 {
		return ""
	}
	var public []byte
	for _, r := range b {
		public = fmt.Append(public, r.ID, r.URL == "")
	}
	return shortHash(public)
}

func shortHash(data []byte) string { return fmt.Sprintf("%.4x", sha256.Sum256(data)) }

// recipient is a target in use.
type recipient struct {
	target.Target
	id         string
	duplicates []string // IDs under which it was also added, during a partition
}

// recipients returns the targets, oldest first. It skips URLs that only a newer release understands.
func (b book) recipients() []recipient {
	var all []recipient
	for _, r := range slices.Backward(b) {
		if r.URL == "" {
			continue
		}
		t, err := target.Parse(r.URL, r.Heartbeat)
		if err != nil {
			continue
		}
		if i := slices.IndexFunc(all, func(other recipient) bool { return other.Target == t }); i >= 0 {
			all[i].duplicates = append(all[i].duplicates, r.ID)
			continue
		}
		all = append(all, recipient{Target: t, id: r.ID})
	}
	return all
}

func (r recipient) String() string { return fmt.Sprintf("%s (%s)", r.id, r.Target) }

func (r recipient) toAPI() api.NotifyTarget {
	return api.NotifyTarget{ID: r.id, Kind: string(r.Kind), Host: r.Host}
}
