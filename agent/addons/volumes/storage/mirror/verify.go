package mirror

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// A verification compares content that a transfer would take as equal. It changes nothing, and needs no pause.

// pieceSize is the unit in which files are verified.
const pieceSize = 4 << 20

// Share selects a part of all content. Each piece of a file has a fixed, random place on a circle of length 1. So
// shares that follow each other cover everything in one turn, however the tree changes, and nothing has to be stored.
type Share struct {
	Start  float64 `json:"start"`
	Length float64 `json:"length"`
}

// has reports whether the piece at an offset of a file belongs to the share.
func (s Share) has(path string, offset int64) bool {
	distance := float64(hashOf(path, offset)>>32)/(1<<32) - s.Start
	return distance-math.Floor(distance) < s.Length
}

// Damage names the first file in which a verification has found a difference; "" = none.
type Damage struct {
	Mirror    string // it differs from the source, which has not changed there
	Duplicate string // it differs from the mirror
}

// Attest compares a share of the source with the mirror at the other end of conn, where [Verify] runs.
func Attest(ctx context.Context, conn io.ReadWriter, source Source, share Share) error {
	s, err := newSender(ctx, conn, source)
	if err != nil {
		return err
	}
	damaged := ""
	seen := map[Inode]bool{}
	err = Walk(ctx, s.dir+"/", func(e *Entry) error {
		if !e.IsFile() || seen[e.Inode()] || damaged != "" {
			return nil
		}
		if e.Stat.Nlink > 1 {
			seen[e.Inode()] = true
		}
		differs, err := s.attestFile(e, share)
		if differs {
			damaged = e.Path
		}
		return err
	}, nil)
	if err != nil {
		return err
	}
	s.out = record{kind: kindPass, path: damaged}.appendTo(s.out)
	_, err = s.receive(kindPass)
	return err
}

// attestFile reports whether a share of a file differs from the mirror's where the next transfer would not look.
func (s *sender) attestFile(e *Entry, share Share) (bool, error) {
	var offsets []int64
	for offset := int64(0); offset < min(e.Stat.Size, maxFileSize); offset += pieceSize {
		if share.has(e.Path, offset) {
			offsets = append(offsets, offset)
		}
	}
	if len(offsets) == 0 {
		return false, nil
	}
	f, err := e.Open()
	if err != nil {
		return false, err
	}
	defer f.Close()
	var differing []int64
	for _, offset := range offsets {
		s.out = record{kind: kindAsk, path: e.Path, number: offset}.appendTo(s.out)
		response, err := s.receive(kindSums)
		if err != nil {
			return false, err
		}
		ours, err := pieceSums(s.ctx, f, offset, e.Stat.Size)
		if err != nil {
			return false, err
		}
		theirs := decodeSums(response.data)
		for i := range min(len(ours), len(theirs)) {
			if ours[i] != theirs[i] {
				differing = append(differing, offset+int64(i)*pageSize)
			}
		}
	}
	if len(differing) == 0 {
		return false, nil
	}
	if _, skipped := slices.BinarySearch(s.pass.stamps, s.stampOf(e, "")); skipped && e.unchanged() {
		return true, nil
	}
	// Ask only now, so that the answer includes what was written during the comparison.
	awaitWrite(f)
	changed, known := s.tracker.Changed(e, f)
	unexplained := func(page int64) bool { return len(changed.Within(page, page+pageSize)) == 0 }
	return known && slices.ContainsFunc(differing, unexplained), nil
}

// pieceSums returns a checksum for each page of the piece at an offset, in a file of some size.
func pieceSums(ctx context.Context, f *os.File, offset, size int64) (sums []uint64, err error) {
	var pages blockHasher
	err = eachChunk(ctx, f, offset, min(size, offset+pieceSize), pageSize, func(_ int64, chunk []byte, hole bool) error {
		for page := range slices.Chunk(chunk, pageSize) {
			sums = append(sums, pages.sum(page, hole))
		}
		return nil
	})
	return sums, err
}

// Verify answers [Attest] for a mirror. It compares the same pieces with the directory duplicate, unless that is "".
func Verify(ctx context.Context, conn io.ReadWriter, t Target, duplicate string) (found Damage, err error) {
	response := record{kind: kindStamps, data: t.Stamps}
	for in := bufio.NewReader(conn); ; {
		if err := response.writeTo(conn); err != nil {
			return found, connectionError(err)
		}
		rec, err := readRecord(in)
		if err != nil {
			return found, connectionError(err)
		}
		if rec.kind == kindPass {
			found.Mirror = rec.path
			return found, connectionError(record{kind: kindPass}.writeTo(conn))
		}
		if rec.kind != kindAsk || rec.number < 0 || rec.number > maxFileSize {
			return found, fmt.Errorf("%w: invalid kind or offset", ErrDamaged)
		}
		sums, err := storedSums(ctx, t.Dir, rec.path, rec.number)
		if err != nil {
			return found, err
		}
		if duplicate != "" && found.Duplicate == "" {
			again, err := storedSums(ctx, duplicate, rec.path, rec.number)
			if ctx.Err() == nil && (err != nil || !slices.Equal(sums, again)) {
				found.Duplicate = rec.path
			}
		}
		response = record{kind: kindSums, data: encodeSums(sums)}
	}
}

// storedSums returns the checksums of a piece as the disk has it, or none if dir has no such file.
func storedSums(ctx context.Context, dir, path string, offset int64) ([]uint64, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	info, err := root.Lstat(path)
	if errors.Is(err, unix.EIO) {
		return nil, err
	}
	if err != nil || !info.Mode().IsRegular() { // The source has changed since.
		return nil, nil
	}
	f, err := openEntry(root, path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	piece := Span{Start: offset, End: offset + pieceSize}
	advise(f, piece, unix.FADV_DONTNEED) // The page cache would hide what the disk has lost.
	defer advise(f, piece, unix.FADV_DONTNEED)
	return pieceSums(ctx, f, offset, info.Size())
}
