package host

import (
	"context"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// readAheadStep is how much is under way at once. The writes of a takeover wait behind it.
	readAheadStep = 1 << 20
	// readAheadRequest is the kernel's default of read_ahead_kb. It cuts a request down to that, or to the
	// largest transfer of the device, and reports success.
	readAheadRequest = 128 << 10
)

// ReadAhead has the kernel read files into its cache, in this order, until ctx ends or budget bytes were asked
// for. What is in the cache already costs nothing. Files that cannot be read are left out: whoever needs them
// reports that better. It returns the bytes asked for.
func ReadAhead(ctx context.Context, paths []string, budget int64) (asked int64) {
	for _, p := range paths {
		asked += readAhead(ctx, p, budget-asked)
	}
	return asked
}

func readAhead(ctx context.Context, path string, budget int64) (asked int64) {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0
	}
	for asked < min(size, budget) && ctx.Err() == nil {
		n := min(readAheadStep, size-asked)
		for at := asked; at < asked+n; at += readAheadRequest {
			if err := unix.Fadvise(int(f.Fd()), at, readAheadRequest, unix.FADV_WILLNEED); err != nil {
				return asked
			}
		}
		asked += n
		// The last byte arrives after the others: no second request waits behind this one.
		if _, err := f.ReadAt(make([]byte, 1), asked-1); err != nil {
			return asked
		}
	}
	return asked
}

// TakeoverFiles lists what a takeover reads from this host's disk, besides the programs.
func (d *Dataset) TakeoverFiles() []string { return []string{d.Copy, d.Copy + "-wal"} }
