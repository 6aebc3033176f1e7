package diskwatch

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// testDisk answers each call after a delay.
type testDisk struct {
	delay     time.Duration
	busy      bool // it completes the writes of other processes meanwhile
	checkErr  error
	writeErrs []error // of the first writes
	writes    atomic.Int32
}

func (d *testDisk) Check() error {
	time.Sleep(d.delay)
	return d.checkErr
}

func (d *testDisk) Write(context.Context) error {
	if i := int(d.writes.Add(1)) - 1; i < len(d.writeErrs) {
		return d.writeErrs[i]
	}
	return nil
}

func (d *testDisk) CompletedWrites() string {
	if d.busy {
		return time.Now().String()
	}
	return "7"
}

func TestProber(t *testing.T) {
	for name, c := range map[string]struct {
		disk   *testDisk
		fails  bool
		writes int32
	}{
		"sound":                    {&testDisk{}, false, 0},
		"no direct I/O":            {&testDisk{checkErr: syscall.EINVAL}, false, 0},
		"USB reset":                {&testDisk{delay: 35 * time.Second}, false, 0},
		"busy":                     {&testDisk{delay: 2 * time.Minute, busy: true}, false, 0},
		"busy for ever":            {&testDisk{delay: time.Hour, busy: true}, true, 0},
		"hung":                     {&testDisk{delay: time.Hour}, true, 0},
		"only the check fails":     {&testDisk{checkErr: syscall.EIO}, false, 1},
		"one write fails":          {&testDisk{checkErr: syscall.EIO, writeErrs: []error{syscall.EIO}}, false, 2},
		"full":                     {&testDisk{checkErr: syscall.EIO, writeErrs: []error{syscall.ENOSPC}}, false, 2},
		"read-only, then repaired": {&testDisk{checkErr: syscall.EROFS, writeErrs: []error{syscall.EROFS, syscall.EROFS}}, true, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				p := &prober{dir: "/data", disk: c.disk, clock: func() time.Duration { return time.Since(began) }}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				failed := false
				p.run(ctx, func() { failed = failed || p.latest().failure != "" })
				if writes := c.disk.writes.Load(); failed != c.fails || writes != c.writes {
					t.Errorf("failed: %v, after %d writes; want %v, %d", failed, writes, c.fails, c.writes)
				}
				time.Sleep(c.disk.delay) // the bubble waits for the last probe
			})
		})
	}
}
