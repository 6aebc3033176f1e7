package steps

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/storage/mirror"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/health/storage"
)

const (
	// listed is how many of the newest generations a host reports, and how many of the others.
	listed = 8
	// listLimit is how long the copies are measured for a list: an operator waits.
	listLimit = 4 * time.Second
)

func (t *task) look(ctx context.Context) (_ any, err error) {
	f := Facts{Format: Format, Now: time.Now(), Boot: t.host.Boot, HasData: exists(t.data()), Leases: true, Staged: exists(t.stagedStamps())}
	if t.args.Fence {
		if err := t.host.ProbeFence(); err != nil {
			f.Unfenced = err.Error()
		}
	}
	if f.NodeName, err = t.host.Node(); err != nil {
		return nil, err
	}
	f.Memory, _ = health.MemoryAvailable() // Then no application fits.
	t.noteEviction()
	f.SameDisk = t.chooseDisk()
	if err := t.lookAtDisk(&f); err != nil {
		f.Unfit = err.Error()
		return f, nil
	}
	h := t.history()
	if t.args.List {
		limited, cancel := context.WithTimeout(ctx, listLimit)
		defer cancel()
		h.markAltered(limited)
		f.Asides = t.asides(limited)
	}
	if g := h.newest(); g != nil {
		if t.args.Verify && g.full {
			if _, err := g.measure(ctx); err != nil {
				return nil, err
			}
		}
		if now := t.args.Copy; now != nil && now.Sum == g.Sum && now.Boot == g.Boot && g.Settled && !g.Altered {
			_ = writeJSON(t.confirmedNote(), now) // Then the copy counts as older than it is.
		}
		f.Newest, f.Confirmed = &g.Copy, t.confirmed(g.Copy)
	}
	f.Copies = selectCopies(h.usable, t.args.Number)
	if t.args.Deep && f.HasData {
		s, err := mirror.Measure(ctx, t.data())
		if err != nil {
			return nil, err
		}
		f.Sum, f.Size, f.Empty = sumOf(s), s.Size, s.Bytes == 0
		f.Missing = t.missingClaims()
	}
	return f, nil
}

// confirmedNote is in memory, so that data which does not change writes nothing to the disk.
func (t *task) confirmedNote() string {
	return filepath.Join(t.host.Run, "app-"+t.args.Name+".confirmed")
}

// confirmed returns when a generation was last seen to equal the data.
func (t *task) confirmed(c Copy) time.Time {
	var last Copy
	if readJSON(t.confirmedNote(), &last) == nil && last.Sum == c.Sum && last.At.After(c.At) {
		return last.At
	}
	return c.At
}

func (t *task) lookAtDisk(f *Facts) error {
	disk, err := t.disk()
	if err != nil {
		return err
	}
	s, err := t.host.space(disk)
	if err != nil {
		return err
	}
	f.Room = s.room()
	if t.args.Disk == "" {
		return nil
	}
	if kind, _ := storage.InMemory("/", disk); kind != "" {
		return fmt.Errorf("%s lies in memory (%s), and would be gone after a boot", t.args.Disk, kind)
	}
	switch {
	case storage.Under(disk).Point == "/":
		f.Caveat = t.args.Disk + " is on the system disk"
	case !mirror.SupportsXattrs(disk):
		f.Caveat = t.args.Disk + " cannot store extended attributes, so they are dropped there"
	}
	return nil
}

// selectCopies returns the newest generations, some across the whole history, the last before the data shrank, and
// the one that was asked for.
func selectCopies(all []generation, asked int) map[int]Copy {
	copies := map[int]Copy{}
	for i, g := range slices.Backward(all) {
		if i >= len(all)-listed || i%(len(all)/listed) == 0 || g.number == asked || g.Shrunk(all[i+1].Copy) && len(copies) < 4*listed {
			copies[g.number] = g.Copy
		}
	}
	return copies
}

func (t *task) asides(ctx context.Context) map[string]Copy {
	asides := map[string]Copy{}
	entries, _ := os.ReadDir(t.dir) // There may be none.
	for _, e := range slices.Backward(entries) {
		if !e.Type().IsRegular() && isAside(e.Name()) && !onlyLinks(t.args.Name, filepath.Join(t.dir, e.Name())) && len(asides) < 8*listed {
			asides[e.Name()], _ = describeAside(ctx, filepath.Join(t.dir, e.Name())) // Then its size is unknown.
		}
	}
	return asides
}

// describeAside dates a directory by its last rename or change.
func describeAside(ctx context.Context, dir string) (Copy, error) {
	var st unix.Stat_t
	if err := unix.Lstat(dir, &st); err != nil {
		return Copy{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	c := Copy{At: time.Unix(st.Ctim.Unix()).UTC()}
	s, err := mirror.Measure(ctx, dir)
	if err == nil {
		c.Size, c.Empty = s.Size, s.Bytes == 0
	}
	return c, err
}
