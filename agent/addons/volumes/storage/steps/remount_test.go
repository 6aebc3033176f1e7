//go:build e2e

package steps

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/test/scratch"
)

// replug lets the disk drop off, and mounts it again without a boot.
func (c card) replug(t *testing.T) {
	ok(t, c.cutPower())
	c.boot(t, new(Host))
}

// confirms reports whether the second host takes its copy as equal to the data.
func (p *pair) confirms() bool {
	var source, target Facts
	ok(p.T, p.do(p.on, Look, Args{MeasureData: true}, &source))
	live := Copy{At: time.Now(), Sum: source.Sum, MountID: source.MountID}
	ok(p.T, p.do(p.second, Look, Args{Copy: &live}, &target))
	return target.Confirmed.Equal(live.At)
}

const (
	smallDatabase = "head -c 4M /dev/urandom >data/db"
	checkpoint    = "dd if=/dev/urandom of=data/db bs=4k seek=777 count=1 conv=notrunc,fdatasync status=none"
)

// dropAfterCheckpoint copies a database, and leaves a new page in it under its old times.
func (p *tracedPair) dropAfterCheckpoint() Copy {
	const times = "stat -c '%y %z' data/db"
	p.sh(p.on, smallDatabase)
	for range 10 { // Any process that calls sync(2) meanwhile saves the new times.
		copied := p.mustCopy()
		if !p.confirms() {
			p.Fatal("a fresh copy does not count as equal")
		}
		before := p.sh(p.on, times+"; "+checkpoint)
		p.onCard.replug(p.T)
		if p.sh(p.on, times) == before && p.differences() != "" {
			return copied
		}
	}
	p.Fatal("the disk has not kept new content under old times")
	return Copy{}
}

func TestCopyAfterRemount(t *testing.T) {
	p := newTracedPair(t, 4096, "commit=300")
	p.dropAfterCheckpoint()
	if p.confirms() {
		t.Error("the copy counts as equal to the data")
	}
	p.mustCopy()
	if got := p.differences(); got != "" {
		t.Error(got)
	}
}

func TestCopyAfterRemountControl(t *testing.T) {
	p := newTracedPair(t, 4096, "commit=300")
	p.on.Mounts = func(string) string { return "" }
	p.dropAfterCheckpoint()
	p.mustCopy()
	if !p.confirms() || p.differences() == "" {
		t.Error("the copy does not depend on the mounts")
	}
}

func TestRollbackFindsWritesUnderOldTimes(t *testing.T) {
	p := newTracedPair(t, 4096, "commit=300")
	rollBack := func(after string, copied Copy) {
		given := make(chan error, 1)
		go func() { given <- p.do(p.second, Give, Args{Ticket: "back", SendNewestCopy: true}, nil) }()
		args := Args{Ticket: "back", From: "second", Source: Facts{Newest: &copied}}
		ok(t, cmp.Or(p.do(p.on, Back, args, nil), <-given))
		if got := p.differences(); got != "" {
			t.Errorf("after %s: %s", after, got)
		}
	}
	copied := p.dropAfterCheckpoint()
	copied.At = time.Now().Add(24 * time.Hour)
	rollBack("a new mount", copied)

	copied = p.mustCopy()
	p.sh(p.on, "touch -r data/db time; "+checkpoint+"; touch -r time data/db")
	rollBack("a restored time", copied)
}

func TestTraceNamesWrittenFiles(t *testing.T) {
	p := newTracedPair(t, 4096, "rw")
	p.sh(p.on, smallDatabase+"; cp data/db data/idle")
	dir := p.on.Root + "/a/data"
	const token = 1
	tracker := p.on.Traces.Track("a", dir)
	tracker.Begin(0)
	ok(t, mirror.Walk(t.Context(), dir, func(e *mirror.Entry) error {
		f, err := e.Open()
		ok(t, err)
		tracker.Changed(e, f)
		return f.Close()
	}, nil))
	tracker.End(token)
	p.sh(p.on, checkpoint)
	tracker = p.on.Traces.Track("a", dir)
	tracker.Begin(token)
	defer tracker.End(0)
	if !tracker.Written("db") || tracker.Written("idle") {
		t.Errorf("written: db %v, idle %v", tracker.Written("db"), tracker.Written("idle"))
	}
}

// The old mount works to the end, so only the new one tells of the fault.
func TestRemountDuringTransfer(t *testing.T) {
	for _, side := range []string{"sender", "receiver"} {
		p := newTracedPair(t, 4096, "rw")
		disk := map[string]card{"sender": p.onCard, "receiver": p.secondCard}[side]
		p.sh(p.on, smallDatabase)
		_, err := p.copyWith(1, func() error {
			runScript(t, "sync -f $1", disk.point)
			disk.boot(t, new(Host))
			return nil
		})
		if err == nil {
			t.Errorf("the copy was kept, although the %s's disk was mounted anew; %s", side, p.differences())
		}
		p.mustCopy()
		if got := p.differences(); got != "" {
			t.Errorf("%s: %s", side, got)
		}
	}
}

// The new mounts get the numbers that the old ones had in mountinfo, and the same device.
func TestMountIDs(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, "mkdir data/disk; truncate -s 16M image; mkfs.ext4 -q image")
	dir := p.on.Root + "/a/data"
	seen := map[string]bool{p.on.mountID(dir): true}
	for range 3 {
		p.sh(p.on, "cp image copy; mount -o loop copy data/disk; rm copy")
		seen[p.on.mountID(dir)] = true
		p.sh(p.on, "mkdir -p bound; mount --bind data/disk bound") // It gets another number, as in another namespace.
		if p.on.mountID(p.on.Root+"/a/bound") != p.on.mountID(dir+"/disk") {
			t.Error("one file system has two IDs")
		}
		p.sh(p.on, "umount -l bound data/disk")
	}
	if len(seen) != 4 {
		t.Errorf("no mount and three mounts have the IDs %v", seen)
	}
}

func TestDirectoryOfUnmountedDiskIsRefused(t *testing.T) {
	disk, err := os.MkdirTemp("/media", "relevo-test-")
	ok(t, err)
	t.Cleanup(func() { ok(t, os.RemoveAll(disk)) })
	p := newPair(t, scratch.InMemory)
	runScript(t, "mkdir -p $1 $2; ln -s $1 $2/a", Dir("a", disk), p.second.Root)
	if err := p.do(p.second, Make, Args{Disk: disk}, nil); err == nil || !strings.Contains(err.Error(), "no disk is mounted") {
		t.Errorf("got %v", err)
	}
	runScript(t, "mount -t tmpfs tmpfs $1; mkdir -p $2", disk, Dir("a", disk))
	defer runScript(t, "umount -l $1", disk)
	ok(t, p.do(p.second, Make, Args{Disk: disk}, nil))
}

func TestPodKeepsDeadMount(t *testing.T) {
	p := newTracedPair(t, 4096, "rw")
	expect := func(t *testing.T, want bool) {
		var facts Facts
		ok(t, p.do(p.on, Look, Args{MeasureData: true}, &facts))
		if facts.DeadMount != want {
			t.Errorf("the mount is dead: %v, want %v", facts.DeadMount, want)
		}
	}
	p.sh(p.on, "echo 1 >data/count; sync -f .")
	t.Run("with the pod", func(t *testing.T) {
		pod := &pair{T: t, on: p.on}
		pod.startIn("cgroup2", "unshare", "-m", "sh", "-ec", "mount --bind . .; echo; exec sleep 1h")
		expect(t, false)
		p.onCard.replug(t)
		expect(t, true)
	})
	expect(t, false)
}
