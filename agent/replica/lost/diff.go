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

// Values of Op. Passing means that the object was created and deleted again.
const (
	Create  Op = "create"
	Update  Op = "update"
	Delete  Op = "delete"
	Passing Op = "create+delete"
)

// Now tells what the present master has under the same key.
type Now string

// Values of Now.
const (
	Older  Now = "older" // the object as it was at the last common revision
	Newer  Now = "newer" // an object that was written since
	Absent Now = "absent"
)

// Object describes an object that lost writes.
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

// Count is the number of writes to objects that are not listed.
type Count struct {
	Resource string `json:"resource"`
	Writes   int64  `json:"writes"`
}

// Report lists what one old database has and the present one never had.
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

// nameBytes limits the memory for keys. Those of Kubernetes are below 700 bytes each.
const nameBytes = 8 << 20

// maxNoise limits the number of resources whose noise is counted separately.
const maxNoise = 64

// lookUpBatch is the number of objects that are looked up while the present database is open,
// which takes some ten milliseconds.
const lookUpBatch = 64

// Diff lists what was lost with an old database. The list includes writes that were under way
// when the old master died, because the datastore does not tell whether they were acknowledged.
// With ErrDamaged, the report has what could be read.
func Diff(ctx context.Context, f Found, k Kept, opt Options) (Report, error) {
	d := diffRun{Report: Report{Kept: k, Against: f.Against, store: f.store}, opt: opt, index: map[string]int{}, noise: map[string]int64{}}
	if opt.limit <= 0 {
		d.opt.limit = DefaultLimit
	}
	if k.Err != nil || !k.Lost() {
		return d.Report, k.Err
	}
	err := withReader(ctx, d.store, k.Path, func(r Reader) error {
		pos, perr := r.Position(ctx)
		d.compact = pos.Compact
		// Read what can be read, but do not let a damaged database look complete.
		return errors.Join(perr, d.scan(ctx, r), r.Check(ctx, false))
	})
	if err = markDamaged(d.store, err); err != nil {
		d.compact = math.MaxInt64 // unknown
	}
	if err != nil && !errors.Is(err, ErrDamaged) {
		return d.Report, err
	}
	if perr := d.lookUp(ctx); perr != nil {
		return d.Report, errors.Join(err, perr)
	}
	if err == nil { // what is missing in a damaged database need not have been deleted
		err = markDamaged(d.store, d.findVanished(ctx))
	}
	d.sortAll()
	return d.Report, err
}

// diffRun holds the state of one Diff.
type diffRun struct {
	Report
	opt     Options
	compact int64          // the old database is compacted up to here
	index   map[string]int // key to its place in Objects
	bytes   int            // total length of the keys
	noise   map[string]int64
}

// scan collects the lost writes from the old database, by object. If the database is damaged,
// it continues behind the damage and returns the first error.
func (d *diffRun) scan(ctx context.Context, r Reader) (first error) {
	failed := 0
	for after, done := d.Common, false; !done && after < d.Head; {
		list, next, end, err := r.Changes(ctx, after)
		for i := range list {
			d.add(&list[i])
		}
		if err != nil && (!d.store.IsCorrupt(err) || ctx.Err() != nil) {
			return errors.Join(first, err)
		}
		if err == nil {
			after, done, failed = next, end, 0
			continue
		}
		first = cmp.Or(first, err)
		if next > after {
			failed = 0
		}
		// A page has less than a hundred rows. After as many failures more than one page is damaged,
		// and the steps grow.
		after = max(after, next) + 1<<max(0, min(failed-100, 40))
		failed++
	}
	return first
}

func (d *diffRun) add(c *revlog.Change) {
	i, ok := d.index[c.Name]
	if !ok {
		key := parseKey(c.Name)
		if key.Noise() && !d.opt.All {
			d.count(key.Resource)
			return
		}
		if !d.fits(c.Name) {
			d.More++
			return
		}
		i = d.put(Object{Key: key, Path: c.Name})
	}
	o := &d.Objects[i]
	o.Revision = c.Revision
	o.Writes++
	existed := o.Op != Create && o.Op != Passing
	if o.Writes == 1 {
		// If rows before this one were compacted away, it may update an object that was created
		// after the last common revision.
		existed = !c.Created && c.CreateRevision <= d.Common
	}
	switch {
	case c.Deleted && existed:
		o.Op = Delete
	case c.Deleted:
		o.Op = Passing
	case existed:
		o.Op = Update
	default:
		o.Op = Create
	}
	o.Size = 0
	if !c.Deleted {
		o.Size = c.Size
	}
	o.setType(c.Prefix)
}

// setType sets the object's type from the beginning of a value. A tombstone may have none.
func (o *Object) setType(begin []byte) {
	if len(begin) == 0 && o.Encoding != "" {
		return
	}
	e := readEnvelope(begin)
	o.APIVersion, o.Kind, o.Encoding = e.APIVersion, e.Kind, e.Encoding
}

func (d *diffRun) count(resource string) {
	if _, ok := d.noise[resource]; !ok && len(d.noise) == maxNoise {
		resource = ""
	}
	d.noise[resource]++
}

func (d *diffRun) fits(name string) bool {
	return len(d.Objects) < d.opt.limit && d.bytes+len(name) <= nameBytes
}

func (d *diffRun) put(o Object) int {
	d.index[o.Path] = len(d.Objects)
	d.bytes += len(o.Path)
	d.Objects = append(d.Objects, o)
	return len(d.Objects) - 1
}

// lookUp looks each object up in the present database. If the old one is compacted beyond the
// last common revision, its rows do not tell whether an object existed there. The present
// database may still know.
func (d *diffRun) lookUp(ctx context.Context) error {
	for part := range slices.Chunk(d.Objects, lookUpBatch) {
		err := withReader(ctx, d.store, d.Against, func(r Reader) error {
			for i := range part {
				o := &part[i]
				c, ok, err := r.Newest(ctx, o.Path, math.MaxInt64)
				if err != nil {
					return err
				}
				o.Now = d.now(c, ok)
				if !ok || d.compact <= d.Common || o.Op != Create && o.Op != Passing {
					continue
				}
				existed, err := d.existed(ctx, r, &c)
				switch {
				case err != nil:
					return err
				case existed && o.Op == Create:
					o.Op = Update
				case existed:
					o.Op = Delete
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

func (d *diffRun) now(c revlog.Change, ok bool) Now {
	switch {
	case !ok || c.Deleted:
		return Absent
	case c.Revision <= d.Common:
		return Older
	}
	return Newer
}

// existed reports whether the object of a change existed at the last common revision, as far as
// the present database still knows.
func (d *diffRun) existed(ctx context.Context, present Reader, c *revlog.Change) (bool, error) {
	if c.Revision > d.Common && c.CreateRevision > 0 && c.CreateRevision <= d.Common {
		return true, nil
	}
	was, ok, err := present.Newest(ctx, c.Name, d.Common)
	return ok && !was.Deleted, err
}

// findVanished finds objects of which the old master has compacted even the tombstone away.
// They are in the present database from before the last common revision, and not in the old
// one.
func (d *diffRun) findVanished(ctx context.Context) error {
	if d.compact <= d.Common {
		return nil
	}
	for after, done := int64(0), false; !done; {
		var list []revlog.Change
		err := withReader(ctx, d.store, d.Against, func(r Reader) (err error) {
			if list, after, done, err = r.Changes(ctx, after); err == nil {
				list, err = d.existedBefore(ctx, r, list)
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

// existedBefore returns, for those objects of a list that existed at the last common revision
// and are not known to be lost yet, the newest change.
func (d *diffRun) existedBefore(ctx context.Context, present Reader, list []revlog.Change) ([]revlog.Change, error) {
	kept := list[:0]
	for i := range list {
		if _, known := d.index[list[i].Name]; known {
			continue
		}
		was, err := d.existed(ctx, present, &list[i])
		if err != nil {
			return nil, err
		}
		if !was {
			continue
		}
		newest, _, err := present.Newest(ctx, list[i].Name, math.MaxInt64)
		if err != nil {
			return nil, err
		}
		kept = append(kept, newest)
	}
	return kept, nil
}

// addMissing adds those objects of a list that the old database does not have at all.
func (d *diffRun) addMissing(ctx context.Context, old Reader, list []revlog.Change) error {
	for i := range list {
		c := &list[i]
		_, there, err := old.Newest(ctx, c.Name, math.MaxInt64)
		if err != nil {
			return err
		}
		_, known := d.index[c.Name]
		key := parseKey(c.Name)
		switch {
		case there || known || key.Noise() && !d.opt.All:
		case !d.fits(c.Name):
			d.More++
		default:
			o := Object{Key: key, Path: c.Name, Op: Delete, Writes: 1, Now: d.now(*c, true)}
			o.setType(c.Prefix)
			d.put(o)
		}
	}
	return nil
}

// sortAll sorts the report, so that it is the same each time.
func (d *diffRun) sortAll() {
	sort.Slice(d.Objects, func(i, j int) bool {
		a, b := &d.Objects[i], &d.Objects[j]
		if an, bn := a.Noise(), b.Noise(); an != bn {
			return bn
		}
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Path, b.Path)) < 0
	})
	for resource, n := range d.noise {
		d.Noise = append(d.Noise, Count{resource, n})
	}
	sort.Slice(d.Noise, func(i, j int) bool { return d.Noise[i].Resource < d.Noise[j].Resource })
}
