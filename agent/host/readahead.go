package host

import (
	"context"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// readAheadStep is how many bytes are requested at once. The writes of a takeover may have to wait behind them.
	readAheadStep = 1 << 20
	// readAheadRequest is the size of one fadvise call, and the default of read_ahead_kb. The kernel silently truncates
	// a request to that setting, or to the device's largest transfer.
	readAheadRequest = 128 << 10
)

// ReadAhead asks the kernel to read files into the page cache, in order, until ctx ends or budget bytes have been
// requested. It returns the number of bytes requested. Pages that are cached already cost nothing. A file that cannot be
// read is skipped, since the code that needs it gives a better error.
func ReadAhead(ctx context.Context, paths []string, budget int64) (requested int64) {
	for _, path := range paths {
		requested += readAhead(ctx, path, budget-requested)
	}
	return requested
}

// readAhead is ReadAhead for one file.
func readAhead(ctx context.Context, path string, budget int64) (requested int64) {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0
	}
	for requested < min(size, budget) && ctx.Err() == nil {
		length := min(readAheadStep, size-requested)
		for offset := requested; offset < requested+length; offset += readAheadRequest {
			if err := unix.Fadvise(int(f.Fd()), offset, readAheadRequest, unix.FADV_WILLNEED); err != nil {
				return requested
			}
		}
		requested += length
		// Wait for the last byte, which arrives after the others, so that only one step is in the disk's queue.
		if _, err := f.ReadAt(make([]byte, 1), requested-1); err != nil {
			return requested
		}
	}
	return requested
}

// TakeoverFiles lists what a takeover reads from this host's disk, besides the programs.
func (d *Dataset) TakeoverFiles() []string { return []string{d.Copy, d.Copy + "-wal"} }
