package testcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/revlog"
)

// testData is the disk of a host as a promotion uses it.
type testData Host

func (d *testData) Verify(context.Context) error { return nil }

func (d *testData) SetAside(context.Context, uint64) error { return nil }

func (d *testData) CopyTerm(context.Context) (uint64, error) {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return d.CopyData.Term, nil
}

func (d *testData) DescribeOwn(context.Context) (takeover.OwnData, error) {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return takeover.OwnData{Exists: len(d.OwnData.Rows) > 0, InstalledBy: d.installed, ContentTerm: d.OwnData.Term}, nil
}

// awaitDisk returns when the disk answers.
func (d *testData) awaitDisk() {
	d.Mu.Lock()
	disk := d.disk
	d.Mu.Unlock()
	if disk != nil {
		<-disk
	}
}

func (d *testData) Install(_ context.Context, term uint64) (string, error) {
	d.awaitDisk()
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.off {
		return "", ErrOff
	}
	d.aside = append(d.aside, d.OwnData)
	d.OwnData, d.CopyData, d.installed = d.CopyData, DataState{}, term // it moves
	d.OwnData.Answered = 0
	if d.CutAfterMove != nil {
		close(d.CutAfterMove)
		d.CutAfterMove, d.off = nil, true
		return "", ErrOff
	}
	return "", nil
}

func (d *testData) Bump(_ context.Context, term, from uint64) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.off {
		return ErrOff
	}
	if d.BumpErr != nil {
		return d.BumpErr
	}
	d.forks = append(d.forks, revlog.Fork{Term: term, From: int64(d.OwnData.Last())})
	d.OwnData = DataState{Rows: append(slices.Clip(d.OwnData.Rows), d.OwnData.Last()+1_000_000*max(1, term-from)), Term: term, Lasting: d.OwnData.Lasting}
	return nil
}

func (d *testData) BeforeStart(context.Context, uint64, bool) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	d.begun = true
	return nil
}

func (d *testData) AfterStop(context.Context) error {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	d.begun = false
	return nil
}

func (d *testData) OwnRevision(context.Context) (uint64, error) {
	d.awaitDisk()
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return d.OwnData.Last(), nil
}

func (d *testData) MissingFile(context.Context) string {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Deleted {
		return "state.db"
	}
	return ""
}

func (d *testData) WentDown() bool {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return d.LostTail
}

// Disk is the file system of a host's datastore.
type Disk struct {
	filled  uint64        // bytes of its file system, of 1 GiB
	Refuses error         // a write
	Hangs   chan struct{} // no write comes back until it is closed; nil = they do

	// Flushed is what the last flush has stored, of the master's datastore or of a standby's replica.
	Flushed DataState
	ungated uint64 // the last write that was answered without the gate

	stateErr   error // of data_dir
	Unreadable bool  // the datastore
}

// TryWrite tries a write on the file system of the datastore.
func (d *testData) TryWrite(context.Context) error {
	d.Mu.Lock()
	hangs, err := d.Hangs, d.Refuses
	d.Mu.Unlock()
	if hangs != nil {
		<-hangs
	}
	return err
}

// Left returns the free space of a file system of 1 GiB.
func (d *testData) FreeSpace(context.Context) (free, total uint64, err error) {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return 1<<30 - d.filled, 1 << 30, nil
}

// testCopy compares the copy with the datastore of the master.
type testCopy struct {
	h  *Host
	hc host.Config
}

func (c *testCopy) Compare(ctx context.Context, _ int) (revlog.Comparison, error) {
	p, err := c.Prove(ctx, 0, 0)
	return revlog.Comparison{UpTo: p.UpTo, Rows: p.Rows}, err
}

func (c *testCopy) CopyAgain(context.Context, string) error { return errors.New("not in this world") }

func (c *testCopy) Prove(ctx context.Context, after, upTo int64) (replica.Proof, error) {
	var there DataState
	if err := fetch(ctx, c.hc, pathOnce, func(d DataState) { there = d }); err != nil {
		return replica.Proof{}, err
	}
	for c.h.CopyRevision() < uint64(upTo) {
		if err := Spend(ctx, 50*time.Millisecond); err != nil {
			return replica.Proof{}, err
		}
	}
	c.h.Mu.Lock()
	here, perRow := slices.Clone(c.h.CopyData.Rows), c.h.PerRow
	c.h.Mu.Unlock()
	if skipped, _ := slices.BinarySearch(here, uint64(after)+1); perRow > 0 {
		if err := Spend(ctx, time.Duration(len(here)-skipped)*perRow); err != nil {
			return replica.Proof{}, err
		}
	}
	both := int64(min(len(here), len(there.Rows)))
	last := int64(here[both-1])
	if !slices.Equal(here[:both], there.Rows[:both]) || upTo > 0 && last != upTo {
		return replica.Proof{}, replica.ErrDiffers
	}
	return replica.Proof{After: after, UpTo: last, Rows: both, Digest: fmt.Sprintf("%012d", both)}, nil
}

// testStateDisk is the disk with a host's data_dir. The tests on hosts have real ones.
type testStateDisk Host

func (d *testStateDisk) Check() error {
	d.Mu.Lock()
	err := d.stateErr
	d.Mu.Unlock()
	(*testData)(d).awaitDisk()
	return err
}

func (d *testStateDisk) Write(context.Context) error { return d.Check() }

func (d *testStateDisk) CompletedWrites() string { return "" }

// leaveInstant separates a fault from a disk probe of the same fake instant. An agent could not tell which came first,
// and would take the probe as proof that the disk still works.
func leaveInstant() { time.Sleep(time.Nanosecond) }

// FailDisk has the only disk of a host answer with an error. nil repairs it.
func (h *Host) FailDisk(err error) {
	leaveInstant()
	h.World.Tell("%s: the disk answers %v", h.Name, err)
	h.Set(func() {
		h.stateErr = err
		h.Refuses = err
		h.Unreadable = err == syscall.EIO
	})
}

func (k *Pods) SetDiskFailed(_ context.Context, node string, failed bool) error {
	k.Locked(func() {
		if k.diskFailed[node] != failed {
			k.diskFailed[node] = failed
			k.actions = append(k.actions, fmt.Sprint("taint ", node, " ", failed))
		}
	})
	return nil
}

// TakeoverFiles notes that the agent reads ahead.
func (d *testData) TakeoverFiles() []string {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	d.ReadAhead = append(d.ReadAhead, d.CopyData.Term)
	return nil
}

func (d *testData) Precheck(context.Context) error { return nil }
