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

// maxExamples is the number of names that are listed for each kind of object.
const maxExamples = 3

// objectVersion identifies one state of an object; the zero value means that the object does not exist. The revision
// alone is not enough, because diverged histories use the same revisions for different writes.
type objectVersion struct {
	revision int64
	sum      uint32 // checksum of the beginning of the value
}

// Tally counts, by kind, the objects that would change if the database at replacement were served instead of the one at
// current. An empty path stands for a database without objects. Objects that are rewritten all the time, such as Leases
// and Events, are left out.
func Tally(ctx context.Context, store Store, current, replacement string) ([]api.KindChange, error) {
	objects := map[string][2]objectVersion{} // by key: the version in current, and in replacement
	for side, file := range []string{current, replacement} {
		if file == "" {
			continue
		}
		err := withReader(ctx, store, file, func(r Reader) (err error) {
			var list []revlog.Change
			var after int64
			for done := false; !done && err == nil; {
				list, after, done, err = r.Changes(ctx, after)
				for _, change := range list {
					if parseKey(change.Name).IsRoutine() {
						continue
					}
					versions := objects[change.Name]
					versions[side] = objectVersion{}
					if !change.Deleted {
						versions[side] = objectVersion{change.Revision, crc32.ChecksumIEEE(change.Prefix)}
					}
					objects[change.Name] = versions
				}
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return countByKind(objects), nil
}

// countByKind compares the current and the replacing version of each object. For each resource it counts the objects
// that the replacement would bring back (+), remove (-) or change (~), and names a few as examples.
func countByKind(objects map[string][2]objectVersion) []api.KindChange {
	kinds := map[string]api.KindChange{}
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		key := parseKey(name)
		current := objects[name][0]
		replacement := objects[name][1]
		kind := kinds[key.Resource]
		var sign string
		switch {
		case current == replacement:
			continue
		case current == objectVersion{}:
			kind.Returns++
			sign = "+"
		case replacement == objectVersion{}:
			kind.Goes++
			sign = "-"
		default:
			kind.Reverts++
			sign = "~"
		}
		if len(kind.Examples) < maxExamples {
			kind.Examples = append(kind.Examples, sign+path.Join(key.Namespace, key.Name))
		}
		kind.Resource = cmp.Or(key.Resource, "other keys")
		kinds[key.Resource] = kind
	}
	return slices.SortedFunc(maps.Values(kinds), func(a, b api.KindChange) int { return cmp.Compare(a.Resource, b.Resource) })
}
