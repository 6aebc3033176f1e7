package mirror

import (
	"context"
	"iter"
	"os"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"
)

// Extents yields where the data in the first size bytes of a file begins and ends. It reads none.
func Extents(f *os.File, size int64) iter.Seq2[int64, int64] { return extentsFrom(f, 0, size) }

// extentsFrom is [Extents] for the part of a file from an offset on.
func extentsFrom(f *os.File, offset, size int64) iter.Seq2[int64, int64] {
	return func(yield func(start, end int64) bool) {
		for start := nextData(f, offset); start < size; {
			end, err := f.Seek(start, unix.SEEK_HOLE)
			if err != nil || end <= start { // The file system does not tell.
				end = size
			}
			if !yield(start, min(end, size)) {
				return
			}
			start = nextData(f, end)
		}
	}
}

// Digest reads the files of a tree, and returns a checksum of their content. Holes count as zeros.
func Digest(ctx context.Context, top string) (sum uint64, err error) {
	err = Walk(ctx, top+"/", func(e *Entry) error {
		if !e.IsFile() {
			return nil
		}
		f, err := e.Open()
		if err != nil {
			return err
		}
		defer f.Close()
		sum += hashOf(e.Path, e.Stat.Size)
		return eachChunk(ctx, f, 0, e.Stat.Size, pageSize, func(offset int64, chunk []byte, hole bool) error {
			// Zeros add nothing, so the sum is the same whether or not they are stored as a hole.
			if !hole && !isZero(chunk) {
				sum += hashOf(e.Path, offset, int64(xxhash.Sum64(chunk)))
			}
			return nil
		})
	}, nil)
	return sum, err
}
