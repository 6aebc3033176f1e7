package lost

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sort"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Op tells what the lost writes did to an object, taken together.
type Op string

// Values of Op. CreateAndDelete means that the object was created and deleted again.
const (
	Create          Op = "create"
	Update          Op = "update"
	Delete          Op = "delete"
	CreateAndDelete Op = "create+delete"
)

// Now tells what the present master has under the same key.
type Now string

// Values of Now.
const (
	Older  Now = "older" // the object as it was at the last common revision
	Newer  Now = "newer" // an object that was written since
	Absent Now = "absent"
)

// Object describes a Kubernetes object whose writes were lost.
type Object struct {
	Key
	Path       string   `json:"key"`                   // the whole key
	APIVersion string   `json:"api_version,omitempty"` // "" if the value does not tell
	Kind       string   `json:"kind,omitempty"`
	Encoding   Encoding `json:"encoding,omitempty"`
	Op         Op       `json:"op"`
	// Revision of the newest lost write. It is 0 if the old master has compacted the delete
	// away, so that only the object's absence shows it.
	Revision int64  `json:"revision"`
	Writes   int    `json:"writes"`     // number of lost writes
	Size     int64  `json:"size_bytes"` // of the newest value; 0 if the object was deleted
	Now      Now    `json:"now"`
	File     string `json:"file,omitempty"` // relative to the directory; set by Write
}

// Count is the number of lost writes to one resource whose objects are not listed.
type Count struct {
	Resource string `json:"resource"`
	Writes   int64  `json:"writes"`
}

// Report lists the writes that one old database has and the present one never had.
type Report struct {
	Kept
	Against string   `json:"compared_with"`
	Objects []Object `json:"objects"`                     // by resource, namespace, name; noise last
	Noise   []Count  `json:"noise,omitempty"`             // Kubernetes' own writes, by resource, unless they are in Objects
	More    int64    `json:"writes_not_listed,omitempty"` // writes to objects beyond the limit
	store   Store
}

// Options change what Diff lists.
type Options struct {
	All   bool // list Kubernetes' own writes as well
	limit int  // tests list fewer objects than DefaultLimit; 0 = DefaultLimit
}

// DefaultLimit is the number of objects that a Report lists at most. They take some 4 MB of
// memory.
const DefaultLimit = 10_000

// maxKeyBytes limits the total length of the keys in a Report. Those of Kubernetes are below 700 bytes each.
const maxKeyBytes = 8 << 20

// maxNoiseResources limits the number of resources whose noise is counted separately.
const maxNoiseResources = 64

// lookUpBatch is the number of objects that are looked up each time the present database is opened. That takes some
// ten milliseconds, so a promotion does not have to wait for it.
const lookUpBatch = 64

// Diff lists what was lost with an old database. The list includes writes that were under way
// when the old master died, because the datastore does not tell whether they were acknowledged.
// With ErrDamaged, the report has what could be read.
func Diff(ctx context.Context, found Found, old Kept, opt Options) (Report, error) {
	d := diffRun{
		Report: Report{Kept: old, Against: found.Against, store: found.store},
		opt:    opt,
		index:  map[string]int{},
		noise:  map[string]int64{},
	}
	if opt.limit <= 0 {
		d.opt.limit = DefaultLimit
	}
	if old.Err != nil || !old.HasLostWrites() {
		return d.Report, old.Err
	}
	err := withReader(ctx, d.store, old.Path, func(r Reader) error {
		pos, readErr := r.Position(ctx)
		d.oldCompact = pos.Compact
		// Read what can be read, but do not let a damaged database look complete.
		return errors.Join(readErr, d.scanLostWrites(ctx, r), r.Check(ctx, false))
	})
	if err = markDamaged(d.store, err); err != nil {
		d.oldCompact = math.MaxInt64 // unknown, so assume that anything may have been compacted
	}
	if err != nil && !errors.Is(err, ErrDamaged) {
		return d.Report, err
	}
	if readErr := d.compareWithPresent(ctx); readErr != nil {
		return d.Report, errors.Join(err, readErr)
	}
	if err == nil { // an object that is missing from a damaged database need not have been deleted
		err = markDamaged(d.store, d.findVanished(ctx))
	}
	d.sortReport()
	return d.Report, err
}

// diffRun holds the state of one Diff.
type diffRun struct {
	Report
	opt        Options
	oldCompact int64            // the old database is compacted up to here
	index      map[string]int   // key to its place in Objects
	keyBytes   int              // total length of the keys
	noise      map[string]int64 // number of unlisted writes, by resource
}

// scanLostWrites records the changes of the old database after the last common revision. If the database is damaged,
// it continues after the damage and returns the first error.
func (d *diffRun) scanLostWrites(ctx context.Context, old Reader) (firstErr error) {
	const (
		rowsPerPage = 100 // a page has fewer rows than this
		maxSkipLog2 = 40
	)
	failures := 0 // in a row, without progress
	after := d.Common
	for done := false; !done && after < d.Head; {
		list, next, atEnd, err := old.Changes(ctx, after)
		for i := range list {
			d.recordChange(&list[i])
		}
		if err != nil && (!d.store.IsCorrupt(err) || ctx.Err() != nil) {
			return errors.Join(firstErr, err)
		}
		if err == nil {
			after = next
			done = atEnd
			failures = 0
			continue
		}
		firstErr = cmp.Or(firstErr, err)
		if next > after {
			failures = 0
		}
		// Skip one revision at a time. After rowsPerPage failures more than one page is damaged, and each step doubles.
		after = max(after, next) + 1<<max(0, min(failures-rowsPerPage, maxSkipLog2))
		failures++
	}
	return firstErr
}

// recordChange adds a lost change to its object in the report, and updates what the changes amount to. It only counts
// noise, and changes of objects for which the report has no room.
func (d *diffRun) recordChange(change *revlog.Change) {
	i, ok := d.index[change.Name]
	if !ok {
		key := parseKey(change.Name)
		if key.Noise() && !d.opt.All {
			d.countNoise(key.Resource)
			return
		}
		if !d.hasRoomFor(change.Name) {
			d.More++
			return
		}
		i = d.appendObject(Object{Key: key, Path: change.Name})
	}
	object := &d.Objects[i]
	object.Revision = change.Revision
	object.Writes++
	existed := object.Op != Create && object.Op != CreateAndDelete
	if object.Writes == 1 {
		// An update does not prove that the object existed at the last common revision: it may have been created later, in a
		// row that was compacted away.
		existed = !change.Created && change.CreateRevision <= d.Common
	}
	switch {
	case change.Deleted && existed:
		object.Op = Delete
	case change.Deleted:
		object.Op = CreateAndDelete
	case existed:
		object.Op = Update
	default:
		object.Op = Create
	}
	object.Size = 0
	if !change.Deleted {
		object.Size = change.Size
	}
	object.setType(change.Prefix)
}

// setType sets the object's type from the beginning of a value. A tombstone may have none.
func (o *Object) setType(prefix []byte) {
	if len(prefix) == 0 && o.Encoding != "" {
		return
	}
	header := readEnvelope(prefix)
	o.APIVersion = header.APIVersion
	o.Kind = header.Kind
	o.Encoding = header.Encoding
}

// countNoise counts an unlisted write. Resources beyond maxNoiseResources are counted together, under "".
func (d *diffRun) countNoise(resource string) {
	if _, ok := d.noise[resource]; !ok && len(d.noise) == maxNoiseResources {
		resource = ""
	}
	d.noise[resource]++
}

func (d *diffRun) hasRoomFor(name string) bool {
	return len(d.Objects) < d.opt.limit && d.keyBytes+len(name) <= maxKeyBytes
}

// appendObject adds an object to the report, and returns its index in Objects.
func (d *diffRun) appendObject(o Object) int {
	d.index[o.Path] = len(d.Objects)
	d.keyBytes += len(o.Path)
	d.Objects = append(d.Objects, o)
	return len(d.Objects) - 1
}

// compareWithPresent looks each object up in the present database, and sets Object.Now.
//
// It also corrects Object.Op. If the old database is compacted beyond the last common revision, an object that looks
// newly created may have existed at that revision. The present database may still know.
func (d *diffRun) compareWithPresent(ctx context.Context) error {
	for part := range slices.Chunk(d.Objects, lookUpBatch) {
		err := withReader(ctx, d.store, d.Against, func(present Reader) error {
			for i := range part {
				object := &part[i]
				newest, ok, err := present.Newest(ctx, object.Path, math.MaxInt64)
				if err != nil {
					return err
				}
				object.Now = d.presentState(newest, ok)
				looksCreated := object.Op == Create || object.Op == CreateAndDelete
				if !ok || d.oldCompact <= d.Common || !looksCreated {
					continue
				}
				existed, err := d.existedAtCommon(ctx, present, &newest)
				switch {
				case err != nil:
					return err
				case existed && object.Op == Create:
					object.Op = Update
				case existed:
					object.Op = Delete
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// presentState classifies an object by its newest change in the present database. found is false if there is no such
// change.
func (d *diffRun) presentState(newest revlog.Change, found bool) Now {
	switch {
	case !found || newest.Deleted:
		return Absent
	case newest.Revision <= d.Common:
		return Older
	}
	return Newer
}

// existedAtCommon reports whether the object of a change existed at the last common revision, as far as the present
// database still knows.
func (d *diffRun) existedAtCommon(ctx context.Context, present Reader, change *revlog.Change) (bool, error) {
	if change.Revision > d.Common && change.CreateRevision > 0 && change.CreateRevision <= d.Common {
		return true, nil
	}
	atCommon, ok, err := present.Newest(ctx, change.Name, d.Common)
	return ok && !atCommon.Deleted, err
}

// findVanished adds the lost deletions whose tombstone the old master has compacted away. Such an object existed at
// the last common revision according to the present database, and is missing from the old one.
func (d *diffRun) findVanished(ctx context.Context) error {
	if d.oldCompact <= d.Common {
		return nil
	}
	var after int64
	for done := false; !done; {
		var list []revlog.Change
		err := withReader(ctx, d.store, d.Against, func(present Reader) (err error) {
			if list, after, done, err = present.Changes(ctx, after); err == nil {
				list, err = d.deletionCandidates(ctx, present, list)
			}
			return err
		})
		if err != nil {
			return err
		}
		if len(list) == 0 {
			continue
		}
		if err := withReader(ctx, d.store, d.Path, func(old Reader) error { return d.addMissing(ctx, old, list) }); err != nil {
			return err
		}
	}
	return nil
}

// deletionCandidates returns the newest change of each object in list that existed at the last common revision and is
// not in the report yet. It reuses the memory of list.
func (d *diffRun) deletionCandidates(ctx context.Context, present Reader, list []revlog.Change) ([]revlog.Change, error) {
	candidates := list[:0]
	for i := range list {
		if _, known := d.index[list[i].Name]; known {
			continue
		}
		existed, err := d.existedAtCommon(ctx, present, &list[i])
		if err != nil {
			return nil, err
		}
		if !existed {
			continue
		}
		newest, _, err := present.Newest(ctx, list[i].Name, math.MaxInt64)
		if err != nil {
			return nil, err
		}
		candidates = append(candidates, newest)
	}
	return candidates, nil
}

// addMissing reports those objects of a list as deleted of which the old database has no row at all.
func (d *diffRun) addMissing(ctx context.Context, old Reader, list []revlog.Change) error {
	for i := range list {
		change := &list[i]
		_, inOld, err := old.Newest(ctx, change.Name, math.MaxInt64)
		if err != nil {
			return err
		}
		_, known := d.index[change.Name]
		key := parseKey(change.Name)
		hiddenNoise := key.Noise() && !d.opt.All
		switch {
		case inOld || known || hiddenNoise:
		case !d.hasRoomFor(change.Name):
			d.More++
		default:
			object := Object{
				Key:    key,
				Path:   change.Name,
				Op:     Delete,
				Writes: 1,
				Now:    d.presentState(*change, true),
			}
			object.setType(change.Prefix)
			d.appendObject(object)
		}
	}
	return nil
}

// sortReport sorts the objects, with noise last, and fills in Report.Noise, so that the report is the same each time.
func (d *diffRun) sortReport() {
	sort.Slice(d.Objects, func(i, j int) bool {
		a := &d.Objects[i]
		b := &d.Objects[j]
		if a.Noise() != b.Noise() {
			return b.Noise()
		}
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Path, b.Path)) < 0
	})
	for resource, n := range d.noise {
		d.Noise = append(d.Noise, Count{resource, n})
	}
	sort.Slice(d.Noise, func(i, j int) bool { return d.Noise[i].Resource < d.Noise[j].Resource })
}
