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
	PresentPath   string   `json:"compared_with"`
	Objects       []Object `json:"objects"`                     // by resource, namespace, name; routine objects last
	RoutineWrites []Count  `json:"noise,omitempty"`             // routine writes (see Key.IsRoutine) that are not in Objects
	More          int64    `json:"writes_not_listed,omitempty"` // writes to objects beyond the limit
	store         Store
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

// maxRoutineResources limits the number of resources whose routine writes are counted separately.
const maxRoutineResources = 64

// lookUpBatch is the number of objects that are looked up each time the present database is opened. That takes some
// ten milliseconds, so a promotion does not have to wait for it.
const lookUpBatch = 64

// Diff lists the objects whose writes a failover lost: the writes that are in the old database, and not in the present
// one that [Find] has chosen. The list includes writes that were under way when the old master died, because the
// datastore does not tell whether they were acknowledged. Routine writes, such as those of Leases and Events, are only
// counted, unless opt.All is set. With ErrDamaged, the report has what could be read.
func Diff(ctx context.Context, found Found, old Kept, opt Options) (Report, error) {
	d := diffRun{
		Kept:          old,
		PresentPath:   found.PresentPath,
		store:         found.store,
		opt:           opt,
		index:         map[string]int{},
		routineWrites: map[string]int64{},
	}
	if opt.limit <= 0 {
		d.opt.limit = DefaultLimit
	}
	if old.Err != nil || !old.HasLostWrites() {
		return d.Report, old.Err
	}
	// Collect the old database's writes after the last revision that both databases share.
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
	// Add to each object what the present database has under its key.
	if readErr := d.compareWithPresent(ctx); readErr != nil {
		return d.Report, errors.Join(err, readErr)
	}
	// Add the deletions that the old database has compacted away. They show only as missing objects, which proves
	// nothing in a damaged database.
	if err == nil {
		err = markDamaged(d.store, d.addCompactedDeletions(ctx))
	}
	d.sortReport()
	return d.Report, err
}

// diffRun holds the state of one Diff.
type diffRun struct {
	Report
	opt           Options
	oldCompact    int64            // the old database is compacted up to here
	index         map[string]int   // key to its place in Objects
	keyBytes      int              // total length of the keys
	routineWrites map[string]int64 // number of unlisted writes, by resource
}

// scanLostWrites records the changes of the old database after d.Common, the last revision that it shares with the
// present one. If the database is damaged, it skips ahead until rows can be read again, and returns the first error at
// the end.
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
		skip := int64(1) << max(0, min(failures-rowsPerPage, maxSkipLog2))
		after = max(after, next) + skip
		failures++
	}
	return firstErr
}

// recordChange adds a lost change to its object in the report, and updates Object.Op to the net effect of the object's
// lost changes. Two kinds of changes are only counted: routine writes, such as those of Leases and Events, and those of
// objects for which the report has no room.
func (d *diffRun) recordChange(change *revlog.Change) {
	i, ok := d.index[change.Name]
	if !ok {
		key := parseKey(change.Name)
		if key.IsRoutine() && !d.opt.All {
			d.countRoutineWrite(key.Resource)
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
		// An update does not prove that the object existed at the last common revision: it may have been created later,
		// in a row that was compacted away.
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

// countRoutineWrite counts a lost write that the report does not list because it does no harm, such as that of a Lease
// or an Event. Resources beyond maxRoutineResources are counted together, under "".
func (d *diffRun) countRoutineWrite(resource string) {
	if _, ok := d.routineWrites[resource]; !ok && len(d.routineWrites) == maxRoutineResources {
		resource = ""
	}
	d.routineWrites[resource]++
}

// hasRoomFor reports whether one more object with this key fits into the report's limits.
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

// compareWithPresent looks each object with lost writes up in the present master's database, and records in Object.Now
// what that has under the key.
//
// It also corrects Object.Op. If the old database is compacted beyond the last revision that both share (d.Common), an
// object that looks newly created may have existed at that revision. The present database may still know.
func (d *diffRun) compareWithPresent(ctx context.Context) error {
	for part := range slices.Chunk(d.Objects, lookUpBatch) {
		err := withReader(ctx, d.store, d.PresentPath, func(present Reader) error {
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

// presentState tells whether the present master's database lacks an object, has it as it was before the two histories
// diverged at d.Common, or has written it since. newest is the object's newest change there, and found is false if
// there is none.
func (d *diffRun) presentState(newest revlog.Change, found bool) Now {
	switch {
	case !found || newest.Deleted:
		return Absent
	case newest.Revision <= d.Common:
		return Older
	}
	return Newer
}

// existedAtCommon reports whether the object of a change existed at d.Common, the last revision that the old and the
// present database share, as far as the present database still knows.
func (d *diffRun) existedAtCommon(ctx context.Context, present Reader, change *revlog.Change) (bool, error) {
	if change.Revision > d.Common && change.CreateRevision > 0 && change.CreateRevision <= d.Common {
		return true, nil
	}
	atCommon, ok, err := present.Newest(ctx, change.Name, d.Common)
	return ok && !atCommon.Deleted, err
}

// addCompactedDeletions adds the lost deletions whose tombstone the old master has compacted away. According to the
// present database, such an object existed at the last revision that both share (d.Common), and it is missing from the
// old database.
func (d *diffRun) addCompactedDeletions(ctx context.Context) error {
	if d.oldCompact <= d.Common {
		return nil
	}
	var after int64
	for done := false; !done; {
		var list []revlog.Change
		err := withReader(ctx, d.store, d.PresentPath, func(present Reader) (err error) {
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
		if err := withReader(ctx, d.store, d.Path, func(old Reader) error { return d.addMissingAsDeleted(ctx, old, list) }); err != nil {
			return err
		}
	}
	return nil
}

// deletionCandidates picks from a list of the present database's changes the objects that the old master may have
// deleted: those that existed before the two histories diverged, and are not in the report yet. It returns the newest
// change of each, and reuses the memory of list.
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

// addMissingAsDeleted adds a lost deletion to the report for each object in list of which the old database has no row
// at all. The objects in list existed before the two histories diverged, so the old master must have deleted such an
// object, and then compacted its tombstone away.
func (d *diffRun) addMissingAsDeleted(ctx context.Context, old Reader, list []revlog.Change) error {
	for i := range list {
		change := &list[i]
		_, inOld, err := old.Newest(ctx, change.Name, math.MaxInt64)
		if err != nil {
			return err
		}
		_, known := d.index[change.Name]
		key := parseKey(change.Name)
		unlistedRoutine := key.IsRoutine() && !d.opt.All
		switch {
		case inOld || known || unlistedRoutine:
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

// sortReport sorts the objects, with routine ones such as Leases and Events last. It also copies the counts of unlisted
// routine writes into Report.RoutineWrites, sorted, so that the report is the same each time.
func (d *diffRun) sortReport() {
	sort.Slice(d.Objects, func(i, j int) bool {
		a := &d.Objects[i]
		b := &d.Objects[j]
		if a.IsRoutine() != b.IsRoutine() {
			return b.IsRoutine()
		}
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Path, b.Path)) < 0
	})
	for resource, n := range d.routineWrites {
		d.RoutineWrites = append(d.RoutineWrites, Count{resource, n})
	}
	sort.Slice(d.RoutineWrites, func(i, j int) bool { return d.RoutineWrites[i].Resource < d.RoutineWrites[j].Resource })
}
