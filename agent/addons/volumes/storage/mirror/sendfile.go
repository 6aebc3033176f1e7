package mirror

import (
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// sendFile sends a file's size, the blocks that the receiver lacks, and its attributes.
func (s *sender) sendFile(e *Entry) error {
	if e.Stat.Size > maxFileSize {
		return pathError("copy", e.Path, unix.EFBIG)
	}
	f, err := e.Open()
	if err != nil {
		return err
	}
	defer f.Close()
	awaitWrite(f)
	attrs, err := ReadAttrs(f)
	if err != nil {
		return err
	}
	if s.paused() {
		// Resume checks that no running process has mapped a file that was read during the pause.
		s.pass.read[e.Stat.Ino] = e.Path
	}
	changed, known := s.tracker.Changed(e, f)
	if i := slices.Index(s.recheck, e.Path); i >= 0 {
		s.recheck = slices.Delete(s.recheck, i, i+1)
		known = false
	}
	if known {
		err = s.sendSpans(f, e, changed)
	} else {
		err = s.sendCompared(f, e, attrs)
	}
	if err != nil {
		return err
	}
	return s.send(record{kind: kindAttrs, path: e.Path, data: attrs.encode()})
}

// sendSpans sends a file's size, and the pages that its tracker has named.
func (s *sender) sendSpans(f *os.File, e *Entry, changed Spans) error {
	if err := s.send(record{kind: kindFile, path: e.Path, number: e.Stat.Size}); err != nil {
		return err
	}
	advise(f, Span{}, unix.FADV_RANDOM)
	for _, span := range changed.wholePages().Within(0, e.Stat.Size) {
		err := eachChunk(s.ctx, f, span.Start, span.End, pageSize, func(offset int64, chunk []byte, hole bool) error {
			if !hole {
				s.tracker.Sent(e.Path, offset, chunk)
			}
			return s.send(record{kind: kindData, path: e.Path, number: offset, data: chunk})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// sendCompared sends a file's size, and the blocks in which a full comparison finds a difference.
func (s *sender) sendCompared(f *os.File, e *Entry, attrs Attrs) error {
	theirs, equal, err := s.remoteSums(e, attrs)
	if err != nil {
		return err
	}
	if err := s.send(record{kind: kindFile, path: e.Path, number: e.Stat.Size}); err != nil {
		return err
	}
	if equal {
		return nil
	}
	return s.sendBlocks(f, e, theirs)
}

// remoteSums returns the block checksums of the receiver's version of a file, so that only differing blocks need to be
// sent. It takes them from the previous pass's cache, or asks the receiver. nil sums mean that the whole file is to be
// sent, which is cheaper than asking if the file is small. equal means that the receiver takes its file as identical,
// judging by size and attributes, and needs no data.
func (s *sender) remoteSums(e *Entry, attrs Attrs) (sums []uint64, equal bool, err error) {
	size := e.Stat.Size
	// The block size differs if nothing is cached, or if the new size of the file needs other blocks.
	if cached := s.last.sums[e.Path]; cached.block == blockSize(size) {
		return cached.sums, false, nil
	}
	// While the source's writers are paused, a round trip would prolong the pause. Avoid it if the whole file fits into
	// the send buffer, s.out.
	fitsPausedBuffer := s.paused() && size < int64(pausedBuffer-len(s.out))
	if size <= chunkSize || fitsPausedBuffer {
		return nil, false, nil
	}
	s.out = record{kind: kindAsk, path: e.Path, number: size, data: attrs.encode()}.appendTo(s.out)
	response, err := s.receive(kindSums)
	return decodeSums(response.data), response.number == flagSet, err
}

// sendBlocks sends the blocks of a file whose checksums differ from theirs, the receiver's; all blocks if theirs is
// nil. It may cache the new checksums for the next pass.
func (s *sender) sendBlocks(f *os.File, e *Entry, theirs []uint64) error {
	block := blockSize(e.Stat.Size)
	ours := make([]uint64, 0, e.Stat.Size/int64(block)+1)
	var sums blockHasher
	err := eachChunk(s.ctx, f, 0, e.Stat.Size, block, func(offset int64, chunk []byte, hole bool) error {
		if !hole {
			s.tracker.Sent(e.Path, offset, chunk)
		}
		// differs is called once for each block, in order, and also appends the block's checksum to ours.
		differs := func(from, to int) bool {
			i := len(ours)
			ours = append(ours, sums.sum(chunk[from:to], hole))
			if i < len(theirs) {
				return ours[i] != theirs[i]
			}
			return theirs == nil || (!hole && !isZero(chunk[from:to])) // The receiver extends its file with zeros.
		}
		return eachRun(len(chunk), block, differs, func(from, to int) error {
			return s.send(record{kind: kindData, path: e.Path, number: offset + int64(from), data: chunk[from:to]})
		})
	})
	// Cached checksums spare the next pass from asking the receiver for them. Once the cache is half full, it takes
	// only files that are likely to be sent again: those that changed while being read, or in about the last hour.
	firstHalfHasRoom := s.pass.cachedSums < maxCachedSums/2
	worthCaching := e.Stat.Size > chunkSize // A smaller file is simply sent whole.
	if worthCaching && (firstHalfHasRoom || !e.unchanged() || changedSince(e, s.flushedAt.Add(-time.Hour))) {
		s.cacheSums(e.Path, fileSums{block: block, sums: ours})
	}
	return err
}

// cacheSums keeps a file's checksums for the next pass, if the cache has room.
func (s *sender) cacheSums(path string, f fileSums) {
	if f.sums != nil && s.pass.cachedSums+len(f.sums) <= maxCachedSums {
		s.pass.sums[path] = f
		s.pass.cachedSums += len(f.sums)
	}
}
