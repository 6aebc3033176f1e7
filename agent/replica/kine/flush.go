package kine

import (
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
)

// Flusher brings what a running kine, or a [Copy], has committed to the disk. It only has to sync the WAL: SQLite itself syncs the
// database before it reuses the WAL, and the directory when it writes a new WAL's header.
//
// After a failed flush Linux counts the pages as written, so the next flush succeeds without them. SQLite would then drop
// that commit after a power cut, and all later ones. So a Flusher writes the WAL again before it reports another success.
type Flusher struct {
	// Path is that of the database.
	Path string
	// Marker is a file on a tmpfs that tells the next agent of a failed flush; "" = none.
	Marker string

	// wal stays open, because Linux reports an error that kine has seen only to files that were open before.
	wal atomic.Pointer[os.File]

	mu     sync.Mutex
	failed bool
}

// Flush returns nil when everything that kine has committed is on the disk.
func (f *Flusher) Flush(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	wal, err := f.openWAL()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if f.failed && !offRewrite { // offRewrite is true only in tests
		if err := f.rewrite(ctx); err != nil {
			return fmt.Errorf("write %s again after a failed flush: %w", wal.Name(), err)
		}
	}
	err = syncData(wal)
	if failed := err != nil; failed != f.failed && !errors.Is(err, os.ErrClosed) {
		f.failed = failed
		return errors.Join(err, f.updateMarker())
	}
	return err
}

// Close closes the WAL until the next Flush. It does not wait for a flush that hangs.
func (f *Flusher) Close() {
	if wal := f.wal.Swap(nil); wal != nil {
		wal.Close()
	}
}

// openWAL returns the open WAL. It opens that anew if SQLite has replaced the file.
func (f *Flusher) openWAL() (*os.File, error) {
	present, err := os.Stat(f.Path + "-wal")
	if err != nil {
		return nil, err
	}
	if wal := f.wal.Load(); wal != nil {
		if opened, err := wal.Stat(); err == nil && os.SameFile(opened, present) {
			return wal, nil
		}
	}
	f.Close()
	wal, err := os.Open(f.Path + "-wal")
	if err != nil {
		return nil, err
	}
	f.wal.Store(wal)
	if _, err := os.Stat(f.Marker); err == nil {
		f.failed = true
	}
	return wal, nil
}

func (f *Flusher) updateMarker() error {
	switch {
	case f.Marker == "":
		return nil
	case !f.failed:
		return os.RemoveAll(f.Marker)
	}
	return errors.Join(os.MkdirAll(filepath.Dir(f.Marker), 0o700), os.WriteFile(f.Marker, nil, 0o600))
}

func (f *Flusher) rewrite(ctx context.Context) error {
	// Checkpoints are left to kine. Before SQLite 3.51.3, two processes that checkpoint can lose commits.
	db, err := openReadWrite(ctx, f.Path, false, "wal_autocheckpoint(0)")
	if err != nil {
		return err
	}
	defer db.Close()
	return rewriteWAL(ctx, db, f.Path)
}

// syncData uses fdatasync, which leaves out the file's times, and so takes one flush of the disk instead of two.
func syncData(file *os.File) error {
	conn, err := file.SyscallConn()
	if err != nil {
		return err
	}
	if conn.Control(func(fd uintptr) { err = syscall.Fdatasync(int(fd)) }) != nil {
		err = os.ErrClosed
	}
	if err != nil {
		return fmt.Errorf("flush %s: %w", file.Name(), err)
	}
	return nil
}

// The layout of SQLite's WAL and of its index, the -shm file, in bytes.
const (
	walHeaderSize   = 32
	walPageSizeAt   = 8
	walHeaderSumAt  = 24
	frameHeaderSize = 24
	frameSummedSize = 8 // of a frame's header, the part that its checksum covers
	frameSumAt      = 16
	indexFramesAt   = 16 // the number of committed frames
	maxPageSize     = 1 << 16
)

var errWALLost = errors.New("a part of it is neither on the disk nor in memory any more: reboot this host")

// rewriteWAL writes each committed frame of a database's WAL over itself, so that the next flush includes it. It holds
// the database's write lock meanwhile. It fails if a frame's checksum is wrong: Linux has then dropped a page that never
// reached the disk.
func rewriteWAL(ctx context.Context, db *sql.DB, path string) error {
	lock, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer lock.Rollback()
	frames, err := committedFrames(path)
	if err != nil || frames == 0 {
		return err
	}
	wal, err := os.OpenFile(path+"-wal", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer wal.Close()
	header := make([]byte, walHeaderSize)
	if _, err := io.ReadFull(wal, header); err != nil {
		return err
	}
	sum := walChecksum{order: binary.LittleEndian}
	if binary.BigEndian.Uint32(header)&1 == 1 { // the last bit of the magic number
		sum.order = binary.BigEndian
	}
	sum.add(header[:walHeaderSumAt])
	pageSize := binary.BigEndian.Uint32(header[walPageSizeAt:])
	if !sum.equals(header[walHeaderSumAt:]) || pageSize == 0 || pageSize > maxPageSize {
		return errWALLost
	}
	if _, err := wal.WriteAt(header, 0); err != nil {
		return err
	}
	frame := make([]byte, frameHeaderSize+pageSize)
	for i := range int64(frames) {
		if _, err := io.ReadFull(wal, frame); err != nil {
			return err
		}
		sum.add(frame[:frameSummedSize])
		sum.add(frame[frameHeaderSize:])
		if !sum.equals(frame[frameSumAt:]) {
			return errWALLost
		}
		if _, err := wal.WriteAt(frame, walHeaderSize+i*int64(len(frame))); err != nil {
			return err
		}
	}
	return nil
}

// committedFrames reads from the index of a database's WAL how many of its frames count. The caller holds the write lock.
func committedFrames(path string) (uint32, error) {
	index, err := os.Open(path + "-shm")
	if err != nil {
		return 0, err
	}
	defer index.Close()
	var count [4]byte
	_, err = index.ReadAt(count[:], indexFramesAt)
	return binary.NativeEndian.Uint32(count[:]), err
}

// walChecksum is the checksum that runs through a WAL's header and frames.
type walChecksum struct {
	order  binary.ByteOrder
	s0, s1 uint32
}

func (c *walChecksum) add(data []byte) {
	for ; len(data) >= 8; data = data[8:] {
		c.s0 += c.order.Uint32(data) + c.s1
		c.s1 += c.order.Uint32(data[4:]) + c.s0
	}
}

func (c *walChecksum) equals(stored []byte) bool {
	return c.s0 == binary.BigEndian.Uint32(stored) && c.s1 == binary.BigEndian.Uint32(stored[4:])
}
