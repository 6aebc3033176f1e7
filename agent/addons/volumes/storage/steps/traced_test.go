//go:build e2e

package steps

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/test/scratch"
)

// changeFile changes a large file below dir in one of all the ways. One that its state does not allow fails, which is of
// no matter.
func changeFile(r *rand.Rand, dir string) {
	const page, size = 4096, 2 << 20
	subdir := func() string { return fmt.Sprint(dir, "/d", r.IntN(3)) }
	name := func() string { return fmt.Sprint(subdir(), "/f", r.IntN(2)) }
	noise := rand.NewChaCha8([32]byte{byte(r.Uint32()), byte(r.Uint32()), byte(r.Uint32())})
	os.Mkdir(subdir(), 0o700)
	path := name()
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	fd := int(f.Fd())
	end, _ := f.Seek(0, io.SeekEnd)
	if end < size/2 {
		io.CopyN(f, noise, size)
		return
	}
	at := r.Int64N(end)
	length := 1 + r.Int64N(40*page)
	alignedAt := at &^ (page - 1)
	alignedLength := (length + page) &^ (page - 1)
	switch r.IntN(22) {
	default:
		io.CopyN(io.NewOffsetWriter(f, at), noise, length)
	case 0:
		io.CopyN(f, noise, length)
	case 1, 2:
		if mapped, err := unix.Mmap(fd, 0, int(end), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err == nil {
			mapped[at]++
			unix.Munmap(mapped)
		}
	case 3, 4:
		aligned, _ := unix.Mmap(-1, 0, int(alignedLength), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
		noise.Read(aligned)
		unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT)
		f.WriteAt(aligned, alignedAt)
		unix.Munmap(aligned)
	case 5:
		unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, length)
	case 6:
		unix.Fallocate(fd, unix.FALLOC_FL_ZERO_RANGE, at, length)
	case 7:
		unix.Fallocate(fd, unix.FALLOC_FL_COLLAPSE_RANGE, alignedAt, alignedLength)
	case 8:
		unix.Fallocate(fd, unix.FALLOC_FL_INSERT_RANGE, alignedAt, alignedLength)
	case 9:
		unix.Fallocate(fd, r.Uint32N(2)*unix.FALLOC_FL_KEEP_SIZE, end, length)
	case 10:
		f.Truncate(at + size/4)
	case 11:
		f.Truncate(at)
		f.Truncate(end)
	case 12:
		unix.CopyFileRange(fd, new(int64), fd, &at, int(length), 0)
	case 13:
		os.Rename(path, name())
	case 14:
		to := subdir()
		os.RemoveAll(to)
		os.Rename(subdir(), to)
	case 15:
		os.Link(path, name())
	case 16:
		os.Remove(path)
	}
	if r.IntN(3) == 0 {
		unix.Fdatasync(fd)
	}
}

// overrunScript makes more writes than the smallest buffer holds.
const overrunScript = "echo 4 >buffer_size_kb; dd if=/dev/zero of=$volume/noise bs=4k count=3000 oflag=direct status=none; echo 2048 >buffer_size_kb"

// TestTracedCopies mixes all ways to change a file with faults of the trace, the transfer and both hosts. Each copy has
// to equal the data, and at the end so has each generation what the data was.
func TestTracedCopies(t *testing.T) {
	const rounds, faults = 24, 12
	for seed := range scratch.Seeds(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 2))
			p := newTracedPair(t, []int{4096, 1024}[seed%2], []string{"rw", "discard", "nodelalloc"}[seed%3])
			change := func() error {
				for range 8 {
					changeFile(r, p.on.Root+"/a/data")
				}
				return nil
			}
			history := map[int]string{}
			trusted := 0
			p.mustCopy()
			for round, fault := range r.Perm(rounds) {
				change()
				after := r.IntN(400 << 10)
				switch fault % faults { // The copies in here may fail.
				case 0:
					p.disturb(overrunScript)
				case 1:
					p.disturb([]string{"echo 0 >tracing_on", "echo 0 >events/enable", "sync -f $volume; echo >trace", "rmdir $PWD",
						"echo 'dev == 1' >events/block/block_rq_complete/filter"}[r.IntN(5)])
				case 2, 3:
					p.copyWith(after, func() error { return io.ErrUnexpectedEOF })
				case 4, 5:
					p.copyWith(after, change)
				case 6:
					p.copyWith(after, p.onCard.cutPower)
					ok(t, p.onCard.cutPower())
					p.onCard.boot(t, &p.on)
				case 7:
					p.copyWith(after, p.secondCard.cutPower)
					ok(t, p.secondCard.cutPower())
					p.secondCard.boot(t, &p.second)
				case 8: // The master is lost before Keep.
					_, _, err := p.fetch()
					ok(t, err)
				case 9:
					ok(t, p.do(p.on, Collect, Args{}, nil))
					if got := p.verify(); got != "" {
						t.Fatalf("round %d: a change counts as damage of %s", round, got)
					}
				}
				change()
				if c := p.mustCopy(); c.Traced && c.FullRead == "" {
					trusted++
				}
				if got := p.differences(); got != "" {
					t.Fatalf("round %d, fault %d: %s", round, fault%faults, got)
				}
				history[p.tickets] = p.sh(p.on, "cd data; "+listing)
			}
			if trusted < rounds/3 {
				t.Errorf("only %d copies relied on the trace", trusted)
			}
			for _, gen := range (&task{dir: p.second.Root + "/a"}).readHistory().usable {
				if want := history[int(gen.At.Unix()/600)]; want != "" && p.activate(gen.number, listing+"; rm -r ../data") != want {
					t.Errorf("generation %d is not as the data was", gen.number)
				}
			}
		})
	}
}

const (
	newDatabase = "head -c 32M /dev/urandom >data/db"
	writePage   = "dd if=/dev/urandom of=data/db bs=4k seek=777 count=1 conv=notrunc oflag=direct status=none"
)

// The control of TestTracedCopies: one event vanishes unnoticed. Only the verification finds that. To it the page
// looks like one that has decayed on the first host, so the copy keeps its version until the owner has decided.
func TestDroppedEvent(t *testing.T) {
	p := newTracedPair(t, 4096, "rw")
	p.sh(p.on, newDatabase)
	p.mustCopy()
	p.disturb("echo 0 >tracing_on; (cd $volume; " + writePage + "); echo 1 >tracing_on")
	p.mustCopy()
	if p.differences() == "" {
		t.Fatal("the copy does not depend on the events")
	}
	p.sh(p.on, "echo more >>data/db")
	if got := p.verify(); !strings.HasSuffix(got, "data/db") {
		t.Errorf("the verification has found %q", got)
	}
	if p.mustCopy(); p.differences() == "" {
		t.Error("the copy was replaced unasked")
	}
	p.recheck = []string{"db"}
	p.mustCopy()
	if got := p.differences(); got != "" {
		t.Errorf("after the repair: %s", got)
	}
}

func TestCopyReadsWhatChanged(t *testing.T) {
	p := newTracedPair(t, 4096, "rw")
	p.sh(p.on, "echo small >data/f")
	if p.mustCopy(); len(p.instances()) > 0 {
		t.Error("small files have got a trace")
	}
	p.sh(p.on, newDatabase)
	p.mustCopy()
	for _, c := range []struct {
		name, fullRead string
		event          func()
	}{
		{"nothing", "", func() {}},
		{"a broken transfer", "", func() { p.copyWith(1, func() error { return io.ErrUnexpectedEOF }) }},
		{"another volume on the disk", "", func() {
			other := p.on.Traces.Track("b", p.on.Root)
			other.Begin(0)
			ok(t, mirror.Walk(t.Context(), p.on.Root+"/a/data/db", func(e *mirror.Entry) error {
				f, err := e.Open()
				ok(t, err)
				other.Changed(e, f)
				return f.Close()
			}, nil))
			other.End(0)
		}},
		{"a boot of the second host", "", func() {
			ok(t, cmp.Or(mirror.SyncFileSystem(p.second.Root), p.secondCard.cutPower()))
			p.secondCard.boot(t, &p.second)
		}},
		{"an overrun", "overflowed", func() { p.disturb(overrunScript) }},
		{"a rename", "", func() { p.sh(p.on, "mv data/db data/renamed") }},
	} {
		p.sh(p.on, writePage)
		c.event()
		before := bytesRead(t)
		copied := p.mustCopy()
		read := bytesRead(t) - before
		if (read > 4<<20) != (c.fullRead != "") || !strings.Contains(copied.FullRead, c.fullRead) || p.differences() != "" {
			t.Errorf("after %s both hosts read %d kB, because %q; %s", c.name, read>>10, copied.FullRead, p.differences())
		}
	}
	if ok(t, p.do(p.on, Store, Args{State: new(State)}, nil)); len(p.instances()) > 0 {
		t.Error("the trace has outlived the protection")
	}
}

func TestJournalledDataIsReadInFull(t *testing.T) {
	p := newTracedPair(t, 4096, "data=journal")
	for _, script := range []string{newDatabase, writePage} {
		p.sh(p.on, script)
		if c := p.mustCopy(); c.Traced || !strings.Contains(c.FullRead, "data=ordered") || p.differences() != "" || len(p.instances()) > 0 {
			t.Errorf("got %+v, and the traces %q", c, p.instances())
		}
	}
}

func TestTracedCopiesUnderWrites(t *testing.T) {
	p := newTracedPair(t, 4096, "rw")
	pod := p.startPod("bank")
	for range 3 * len(slices.Collect(scratch.Seeds(2))) {
		c := p.mustCopy(pod)
		_, err := checkBank(t, p.second.Root+"/a/data.new")
		if damaged := p.verify(); err != nil || damaged != "" || !c.Traced {
			t.Fatalf("the copy %+v has %v, and damage in %q", c, err, damaged)
		}
	}
}

// A file of a dead disk stands for a bad sector.
func TestUnreadableDuplicateIsGivenUp(t *testing.T) {
	p := newTracedPair(t, 4096, "rw")
	p.sh(p.on, smallDatabase+"; touch data/other")
	p.mustCopy()
	dead := newCard(t, Host{Root: scratch.InMemory(t) + "/dead"}, 4096, "rw")
	p.sh(p.second, "cp data.new/db "+dead.point+"; mount --bind "+dead.point+"/db data.new/db")
	ok(t, dead.cutPower())
	if _, err := p.copyWith(0, nil); err == nil || exists(p.second.Root+"/a/data.new/other") {
		t.Errorf("the next copy would meet the same sector, after %v", err)
	}
}
