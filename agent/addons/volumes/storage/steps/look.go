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

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/health/storage"
)

const (
	// listed is how many of the newest generations a host reports, and how many of the others.
	listed = 8
	// listedGap is the least time between the frequent copies that a list has besides the newest few.
	listedGap = 150 * time.Second
	// maxListedCopies is the length from which a list takes no more generations just because the data shrank after them.
	maxListedCopies = 6 * listed
	// maxListedAsides bounds the number of set-aside directories in an answer.
	maxListedAsides = 8 * listed
	// listLimit is how long the copies are measured for a list: an operator waits.
	listLimit = 4 * time.Second
)

// gatherFacts returns the [Facts] about this host and the workload's data and copies on it. Costly facts are gathered
// only if the arguments ask for them. It also caches two things in /run: the kubelet's eviction thresholds, and the
// time at which the newest copy was last seen to equal the live data.
func (t *task) gatherFacts(ctx context.Context) (_ any, err error) {
	facts := Facts{
		Now:           time.Now(),
		MountID:       t.host.Boot,
		HasData:       exists(t.dataDir()),
		ShowsOldPaths: true,
		Staged:        exists(t.stagedStampsPath()),
	}
	if t.args.ListRecords {
		facts.Records = t.host.knownRecords()
	}
	if t.args.ProbeFence {
		if err := t.host.ProbeFence(); err != nil {
			facts.FenceProblem = err.Error()
		}
	}
	if facts.NodeName, err = t.host.Node(); err != nil {
		return nil, err
	}
	facts.Memory, _ = health.MemoryAvailable() // On failure no application fits.
	facts.HostPaths = t.host.pathStates(t.args.HostPaths)
	facts.Resolvers = t.host.resolvers()
	t.saveEvictionThresholds()
	// chooseDisk may set args.Disk, so it has to precede the facts about the disk.
	facts.SameDisk = t.chooseDisk()
	if err := t.addDiskFacts(&facts); err != nil {
		// An unfit disk is an answer for the master, and not a failure of the step.
		facts.DiskProblem = err.Error()
		facts.DiskFailed = CodeOf(err) == CodeDisk
		return facts, nil
	}
	facts.Unused = t.args.CheckUse && t.isUnused(ctx)
	copies := t.readHistory()
	if t.args.ListRestorePoints {
		limited, cancel := context.WithTimeout(ctx, listLimit)
		defer cancel()
		copies.markAltered(limited)
		facts.Asides = t.listAsides(limited)
		t.listInherited(limited, facts.Asides)
	}
	if gen := copies.newest(); gen != nil {
		if err := t.addNewestCopyFacts(ctx, &facts, gen); err != nil {
			return nil, err
		}
	}
	facts.Copies = selectCopies(copies.usable, t.args.Number)
	if i := lastUntil(copies.usable, t.args.Until); i >= 0 {
		facts.Copies[copies.usable[i].number] = copies.usable[i].Copy
	}
	if t.args.ListRestorePoints {
		t.offer(facts.Copies)
	}
	if t.args.MeasureData && facts.HasData {
		summary, err := mirror.Measure(ctx, t.dataDir())
		if err != nil {
			return nil, err
		}
		facts.Sum = sumOf(summary)
		facts.MountID = t.host.mountID(t.dataDir())
		facts.Size = summary.Size
		facts.Empty = summary.Bytes == 0
		facts.MissingClaims = t.missingClaims()
		facts.DeadMount = t.host.HasDeadMount(t.dataDir())
	}
	return facts, nil
}

// addNewestCopyFacts describes gen, the newest stored copy, in facts. If that still equals the live data, which the
// master describes in args.Copy, it caches the time, so that an old copy of idle data counts as up to date.
func (t *task) addNewestCopyFacts(ctx context.Context, facts *Facts, gen *generation) error {
	if t.args.VerifyNewestCopy && gen.hasFiles { // During a transfer it has only an undo log, and no files to verify.
		if _, err := gen.measureAndMarkAltered(ctx); err != nil {
			return err
		}
	}
	// Sum covers only the files' metadata, so equal sums prove equal content only under three conditions. The data
	// was not mounted anew (MountID), which can leave new content with old times. No file was written so shortly
	// before the copy that it could change again without a new time (Settled). Nobody has edited the copy (Altered).
	live := t.args.Copy
	sameMetadata := live != nil && live.SameSource(gen.Copy)
	if sameMetadata && gen.Settled && !gen.Altered {
		_ = writeJSON(t.confirmedPath(), live) // On failure the copy counts as older than it is.
	}
	facts.Newest = &gen.Copy
	facts.Confirmed = t.confirmedAt(gen.Copy)
	return nil
}

// confirmedPath returns the file that tells when the newest copy last equalled the data. It lies in /run, so that idle
// data writes nothing to the disk.
func (t *task) confirmedPath() string {
	return filepath.Join(t.host.Run, "app-"+t.args.Name+".confirmed")
}

// confirmedAt returns when a copy was last known to equal the live data: the time that gatherFacts has cached for the
// same checksum, or else the time at which the copy was made.
func (t *task) confirmedAt(copied Copy) time.Time {
	var last Copy
	if readJSON(t.confirmedPath(), &last) == nil && last.SameSource(copied) && last.At.After(copied.At) {
		return last.At
	}
	return copied.At
}

// addDiskFacts fills in the room on the workload's disk, and a caveat about a disk that the operator has chosen. It
// fails if the disk cannot keep data.
func (t *task) addDiskFacts(facts *Facts) error {
	if err := t.checkDiskWorks(); err != nil {
		return err
	}
	disk, err := t.checkDisk()
	if err != nil {
		return err
	}
	space, err := t.host.space(disk)
	if err != nil {
		return err
	}
	facts.Room = space.room()
	if t.args.Disk == "" { // The operator has chosen no disk.
		return nil
	}
	if kind, _ := storage.InMemory("/", disk); kind != "" {
		return fmt.Errorf("%s lies in memory (%s), and would be gone after a boot", t.args.Disk, kind)
	}
	switch {
	case storage.Under(disk).Point == "/":
		facts.Caveat = t.args.Disk + " is on the system disk"
	case !mirror.SupportsXattrs(disk):
		facts.Caveat = t.args.Disk + " cannot store extended attributes, so they are dropped there"
	}
	return nil
}

// selectCopies picks the generations to show from a long history, keyed by number: the newest few, the other frequent
// ones at intervals of listedGap, the newest few and an evenly spaced sample of the rest, those made just before the
// data shrank sharply, a disputed one, and the one numbered asked. all is sorted oldest first.
func selectCopies(all []generation, asked int) map[int]Copy {
	copies := map[int]Copy{}
	stride := max(1, len(all)/listed)
	var lastListed time.Time
	lasting := 0 // how many of those that are not passing were seen
	for i, gen := range slices.Backward(all) {
		newest := i >= len(all)-listed
		var sample bool
		if isPassing(all, i) {
			sample = lastListed.Sub(gen.At).Abs() >= listedGap || i == 0 || !isPassing(all, i-1)
		} else {
			lasting++
			sample = lasting <= listed || i%stride == 0
		}
		lastBeforeShrinking := !newest && gen.Shrunk(all[i+1].Copy) && len(copies) < maxListedCopies
		if newest || sample || lastBeforeShrinking || gen.disputed || gen.number == asked {
			copies[gen.number] = gen.Copy
			lastListed = gen.At
		}
	}
	return copies
}

// listAsides describes, by name, the directories other than copies that a restore could use: each aside-TIME, and
// "data", which is unused on a former primary. It returns at most maxListedAsides, preferring the newest.
func (t *task) listAsides(ctx context.Context) map[string]Copy {
	asides := map[string]Copy{}
	entries, _ := os.ReadDir(t.dir)              // There may be none.
	for _, e := range slices.Backward(entries) { // The names contain the time, so the newest come first.
		// A claim that leaves the protection is moved out and replaced by a symbolic link. A directory with only such
		// links holds nothing to restore.
		if !e.Type().IsRegular() &&
			isAside(e.Name()) &&
			!onlyLinks(t.args.Name, filepath.Join(t.dir, e.Name())) &&
			len(asides) < maxListedAsides {
			asides[e.Name()], _ = describeAside(ctx, filepath.Join(t.dir, e.Name())) // On failure its size is unknown.
		}
	}
	return asides
}

// describeAside returns the size of set-aside data, and the time of its last rename or change.
func describeAside(ctx context.Context, dir string) (Copy, error) {
	var st unix.Stat_t
	if err := unix.Lstat(dir, &st); err != nil {
		return Copy{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	copied := Copy{At: time.Unix(st.Ctim.Unix()).UTC()}
	summary, err := mirror.Measure(ctx, dir)
	if err == nil {
		copied.Size = summary.Size
		copied.Empty = summary.Bytes == 0
	}
	return copied, err
}
