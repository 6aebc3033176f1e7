package lost

import (
	"cmp"
	"context"
	"hash/crc32"
	"maps"
	"path"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/replica/revlog"
)

// maxExamples of names are listed for each kind of object.
const maxExamples = 3

// version tells two states of an object apart; the zero value = it does not exist. Revisions alone would not do
// where the histories have parted.
type version struct {
	revision int64
	sum      uint32
}

// Tally counts, by kind, what would change if the database at then were served in the place of the one at now; "" =
// there is none. It leaves out what Kubernetes writes for itself all the time.
func Tally(ctx context.Context, s Store, now, then string) ([]api.KindChange, error) {
	objects := map[string][2]version{}
	for side, file := range []string{now, then} {
		if file == "" {
			continue
		}
		err := withReader(ctx, s, file, func(r Reader) (err error) {
			var list []revlog.Change
			for after, done := int64(0), false; !done && err == nil; {
				list, after, done, err = r.Changes(ctx, after)
				for _, c := range list {
					if parseKey(c.Name).Noise() {
						continue
					}
					both := objects[c.Name]
					if both[side] = (version{}); !c.Deleted {
						both[side] = version{c.Revision, crc32.ChecksumIEEE(c.Prefix)}
					}
					objects[c.Name] = both
				}
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return tallyOf(objects), nil
}

func tallyOf(objects map[string][2]version) []api.KindChange {
	kinds := map[string]api.KindChange{}
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		key, now, then := parseKey(name), objects[name][0], objects[name][1]
		k, sign := kinds[key.Resource], ""
		switch {
		case now == then:
			continue
		case now == version{}:
			k.Returns, sign = k.Returns+1, "+"
		case then == version{}:
			k.Goes, sign = k.Goes+1, "-"
		default:
			k.Reverts, sign = k.Reverts+1, "~"
		}
		if len(k.Examples) < maxExamples {
			k.Examples = append(k.Examples, sign+path.Join(key.Namespace, key.Name))
		}
		k.Resource = cmp.Or(key.Resource, "other keys")
		kinds[key.Resource] = k
	}
	return slices.SortedFunc(maps.Values(kinds), func(a, b api.KindChange) int { return cmp.Compare(a.Resource, b.Resource) })
}
