package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"os"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"
)

const (
	// pageSize is the unit in which a mirror is compared and written.
	pageSize  = 4 << 10
	chunkSize = 256 << 10
	// sectorSize is the unit in which an undo log saves content.
	sectorSize = 512
	// maxBlocks limits the checksums of one file to 8 MB.
	maxBlocks = 1 << 20
	// maxFileSize keeps a block within a record.
	maxFileSize = maxBlocks * (maxData / 4)
)

var zeroPage [pageSize]byte

// blockSize returns how much of a file one checksum covers: a page, for files up to 4 GB.
func blockSize(size int64) int {
	block := pageSize
	for size/int64(block) > maxBlocks {
		block *= 2
	}
	return block
}

// isZero reports whether all bytes are zero.
func isZero(b []byte) bool {
	for ; len(b) > pageSize; b = b[pageSize:] {
		if !bytes.Equal(b[:pageSize], zeroPage[:]) {
			return false
		}
	}
	return bytes.Equal(b, zeroPage[:len(b)])
}

// readPadded fills buf from a file. What lies past its end reads as zeros.
func readPadded(f *os.File, buf []byte, offset int64) error {
	n, err := f.ReadAt(buf, offset)
	if err == io.EOF {
		clear(buf[n:])
		return nil
	}
	return err
}

// eachChunk calls use for the bytes from start to end of a file, in pieces that are multiples of block. A piece that lies
// in a hole is not read, and has zeros.
func eachChunk(ctx context.Context, f *os.File, start, end int64, block int, use func(offset int64, chunk []byte, hole bool) error) error {
	buf := make([]byte, min(max(0, end-start), int64(max(chunkSize, block))))
	var holeEnd int64 // the present hole ends here
	bufIsZero := true // so that a long hole clears buf only once
	for offset := start; offset < end; offset += int64(len(buf)) {
		if err := ctx.Err(); err != nil {
			return err
		}
		chunk := buf[:min(int64(len(buf)), end-offset)]
		// Past the known hole, look for the next. For a single chunk that is not worth a system call.
		if holeEnd <= offset && end-start > chunkSize {
			holeEnd = nextData(f, offset)
		}
		hole := holeEnd >= offset+int64(len(chunk))
		if !hole {
			if err := readPadded(f, chunk, offset); err != nil {
				return err
			}
		} else if !bufIsZero {
			clear(buf)
		}
		bufIsZero = hole
		if err := use(offset, chunk, hole); err != nil {
			return err
		}
	}
	return nil
}

// nextData returns the end of the hole at an offset, or else that offset.
func nextData(f *os.File, offset int64) int64 {
	next, err := f.Seek(offset, unix.SEEK_DATA)
	switch {
	case errors.Is(err, unix.ENXIO): // No data follows.
		return math.MaxInt64
	case err != nil: // The file system does not tell, so assume data.
		return offset
	}
	return next
}

// blockHasher computes the checksums of blocks, and that of a hole only once.
type blockHasher struct {
	holeSize int
	holeSum  uint64
}

// sum returns the checksum of a block. That of a hole, which is all zeros, is cached.
func (h *blockHasher) sum(block []byte, hole bool) uint64 {
	if !hole {
		return xxhash.Sum64(block)
	}
	if h.holeSize != len(block) {
		h.holeSize = len(block)
		h.holeSum = xxhash.Sum64(block)
	}
	return h.holeSum
}

// writeData writes the pages of a chunk that are not zero.
func writeData(f *os.File, offset int64, chunk []byte) error {
	hasData := func(from, to int) bool { return !isZero(chunk[from:to]) }
	return eachRun(len(chunk), pageSize, hasData, func(from, to int) error {
		_, err := f.WriteAt(chunk[from:to], offset+int64(from))
		return err
	})
}

// eachRun divides the range from 0 to size into blocks, and calls selected for each block in order. It calls use once
// for each run of consecutive selected blocks, with the run's byte range.
func eachRun(size, block int, selected func(from, to int) bool, use func(from, to int) error) error {
	start := 0 // of the current run
	for from := 0; from < size; from += block {
		to := min(from+block, size)
		if selected(from, to) {
			continue
		}
		if start < from { // This unselected block ends a run.
			if err := use(start, from); err != nil {
				return err
			}
		}
		start = to
	}
	if start < size {
		return use(start, size)
	}
	return nil
}

// WriteSparse fills an empty file with size bytes, and leaves holes for pages of zeros.
func WriteSparse(ctx context.Context, f *os.File, r io.Reader, size int64) error {
	buf := make([]byte, min(size, chunkSize))
	for offset := int64(0); offset < size; offset += chunkSize {
		if err := ctx.Err(); err != nil {
			return err
		}
		chunk := buf[:min(chunkSize, size-offset)]
		if _, err := io.ReadFull(r, chunk); err != nil {
			return err
		}
		if err := writeData(f, offset, chunk); err != nil {
			return err
		}
	}
	return f.Truncate(size) // Zeros at the end were not written, so the file may be too short.
}

// writeAt writes data at an offset into an existing file below root.
func writeAt(root *os.Root, path string, data []byte, offset int64) error {
	f, err := OpenIn(root, path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteAt(data, offset); err != nil {
		return err
	}
	if len(data) < chunkSize/2 {
		return nil
	}
	// Keep pace with the disk. A backlog in the page cache would hold up each flush of the other volumes and the host.
	return pathError("write", path, unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE))
}

// mustExist is the flag with which [resize] creates no file.
const mustExist = 0

// resize sets the size of a file. flag is mustExist, or has os.O_CREATE.
func resize(root *os.Root, path string, size int64, flag int) error {
	f, err := OpenIn(root, path, os.O_WRONLY|flag, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Truncate(size)
}

// advise gives the page cache a hint about a part of a file, or with the zero Span about all of it.
func advise(f *os.File, part Span, advice int) {
	_ = unix.Fadvise(int(f.Fd()), part.Start, part.End-part.Start, advice) // A file system may take none.
}

// awaitWrite waits for a write that has updated a file's times, and not yet its content. SEEK_DATA takes the inode's lock.
func awaitWrite(f *os.File) { _, _ = f.Seek(0, unix.SEEK_DATA) }
