package blocktrace

import (
	"errors"
	"fmt"
	"os"
	"sort"
	"unsafe"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// From linux/fiemap.h and linux/fs.h.
const (
	ioctlFiemap = 0xc020660b
	fiemapSync  = 0x1

	extentLast      = 0x1
	extentUnknown   = 0x2
	extentDelayed   = 0x4
	extentUnwritten = 0x800
	extentMerged    = 0x1000

	inodeEncrypted   = 0x800
	inodeJournalData = 0x4000
)

// maxExtents bounds the extents of a volume to 6 MB.
const maxExtents = 256 << 10

var (
	errNoPlace    = errors.New("a file is encrypted, journalled, or on another file system")
	errFragmented = errors.New("it has too many large files, or they are too fragmented")
)

// fiemap is the kernel's struct with room for some extents. It has no padding on any architecture.
type fiemap struct {
	start, length           uint64
	flags, mapped, count, _ uint32
	extents                 [256]struct {
		logical, physical, length int64
		_                         [2]uint64
		flags                     uint32
		_                         [3]uint32
	}
}

// extent is a part of a file whose content lies in one piece on the disk.
type extent struct {
	mirror.Span
	physical int64 // where Start lies in the file system
}

// layout has the extents of a file, in order. On the disk, all else of the file is zeros.
type layout []extent

// readExtents writes the dirty pages of a file to the disk, and returns where its first size bytes lie.
func readExtents(f *os.File, size int64) (layout, error) {
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil || flags&(inodeEncrypted|inodeJournalData) != 0 {
		return nil, errNoPlace
	}
	var all layout
	request := &fiemap{flags: fiemapSync}
	for next := int64(0); next < size; request.flags = 0 {
		request.start = uint64(next)
		request.length = uint64(size - next)
		request.count = uint32(len(request.extents))
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlFiemap, uintptr(unsafe.Pointer(request))); errno != 0 {
			return nil, fmt.Errorf("find the blocks of a file: %w", errno)
		}
		for _, e := range request.extents[:request.mapped] {
			start := max(next, e.logical)
			next = min(size, e.logical+e.length)
			switch e.flags &^ (extentLast | extentMerged) {
			case 0:
				all = append(all, extent{Start: start, End: next, physical: e.physical + start - e.logical})
			case extentUnwritten, extentDelayed | extentUnknown: // It becomes an extent when it reaches the disk.
			default:
				return nil, errNoPlace
			}
		}
		if len(all) > maxExtents {
			return nil, errFragmented
		}
		if request.mapped < request.count {
			break
		}
	}
	return all, nil
}

// hitBy returns the parts of the file that lie in some writes. Its file system begins at the byte start of the disk.
func (l layout) hitBy(writes mirror.Spans, start int64) (hit []mirror.Span) {
	for _, e := range l {
		shift := start + e.physical - e.Start
		for _, write := range writes.Within(e.Start+shift, e.End+shift) {
			hit = append(hit, mirror.Span{Start: write.Start - shift, End: write.End - shift})
		}
	}
	return hit
}

// uncovered returns the parts of a span that are in none of the extents that count.
func (l layout) uncovered(span mirror.Span, counts func(extent) bool) (rest []mirror.Span) {
	first := sort.Search(len(l), func(i int) bool { return l[i].End > span.Start })
	for i := first; i < len(l) && l[i].Start < span.End; i++ {
		if !counts(l[i]) {
			continue
		}
		if span.Start < l[i].Start {
			rest = append(rest, mirror.Span{Start: span.Start, End: l[i].Start})
		}
		span.Start = l[i].End
	}
	if span.Start < span.End {
		rest = append(rest, span)
	}
	return rest
}

// notIn returns the parts of l that another layout lacks, or has elsewhere on the disk.
func (l layout) notIn(other layout) (parts []mirror.Span) {
	for _, e := range l {
		samePlace := func(o extent) bool { return o.physical-o.Start == e.physical-e.Start }
		parts = append(parts, other.uncovered(e.Span, samePlace)...)
	}
	return parts
}
