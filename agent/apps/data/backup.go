package data

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/backup/archive"
)

// The steps for backups. The archive travels through the socket of a ticket, as rsync's passes do.
const (
	Pack    = "app-pack"     // sends the newest generation
	Unpack  = "app-unpack"   // takes an archive into restored/
	PutBack = "app-put-back" // puts the data aside, and that in its place; answers with [Copy]
)

const (
	restoredFile = "restored.json"
	streamBuffer = 256 << 10
)

// restored is no generation: a loss of a board must not start the application from an old backup.
func (t *task) restored(name string) string { return filepath.Join(t.dir, "restored", name) }

// connected calls use with the one connection that comes for the ticket.
func (t *task) connected(ctx context.Context, use func(net.Conn) error) error {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: Socket(t.Run, t.Ticket)})
	if err != nil {
		return err
	}
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	_ = l.SetDeadline(time.Now().Add(nextPassLimit)) // fails only when it is closed
	conn, err := l.Accept()
	if err != nil {
		return fmt.Errorf("the board with the backup has not come: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return use(conn)
}

// pack holds no lock, which would keep the application from coming back on this board. So it proves at its end that
// the generation is still there: whatever deletes one or takes it into use begins by making it none.
func (t *task) pack(ctx context.Context) error {
	all := t.generations()
	if len(all) == 0 {
		return fmt.Errorf("it has no copy in %s", t.copies())
	}
	g := all[len(all)-1]
	return t.connected(ctx, func(conn net.Conn) error {
		out := bufio.NewWriterSize(conn, streamBuffer)
		err := archive.WriteData(out, archive.DataManifest{Name: t.Name, Version: t.Version, At: time.Now().UTC(), Bytes: g.Size}, func(tw *tar.Writer) error {
			err := walk(ctx, g.data(), func(path string, st *unix.Stat_t) error {
				return packEntry(tw, path, archive.DataDir+strings.TrimPrefix(path, g.data()), st)
			})
			var now Copy
			if readJSON(filepath.Join(g.dir, copyFile), &now) != nil || !now.At.Equal(g.At) || !exists(g.data()) {
				return fmt.Errorf("its copy was replaced while it was read: if that happens again, copy less often, with `sudo relevo app copy %s --every TIME`", t.Name)
			}
			return err
		})
		if err != nil {
			return err
		}
		return out.Flush()
	})
}

func packEntry(tw *tar.Writer, path, name string, st *unix.Stat_t) (err error) {
	h := &tar.Header{Format: tar.FormatPAX, Name: name, Mode: int64(st.Mode &^ unix.S_IFMT), Uid: int(st.Uid), Gid: int(st.Gid), ModTime: time.Unix(st.Mtim.Unix())}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		h.Typeflag = tar.TypeDir
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
		if h.Linkname, err = os.Readlink(path); err != nil {
			return err
		}
	case unix.S_IFREG:
		h.Typeflag, h.Size = tar.TypeReg, st.Size
	default: // a socket or a pipe, in data that has become a generation
		return nil
	}
	if err := tw.WriteHeader(h); err != nil || h.Size == 0 {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.CopyN(tw, f, h.Size)
	return err
}

// unpack leaves nothing unless the archive is whole.
func (t *task) unpack(ctx context.Context) error {
	dir := t.restored("")
	if err := t.open(); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	ctx, full := t.watchRoom(ctx)
	var m archive.DataManifest
	err := t.connected(ctx, func(conn net.Conn) (err error) {
		m, err = unpackInto(dir, t.Name, bufio.NewReaderSize(conn, streamBuffer))
		return err
	})
	if full() || errors.Is(err, unix.ENOSPC) {
		err = errors.New("its disk has no room for the data: free some, or choose another place with --to BOARD:FOLDER")
	}
	if err == nil {
		err = flush(dir)
	}
	if err != nil {
		_ = os.RemoveAll(dir) // else the next try does it
		return err
	}
	return writeJSON(t.restored(restoredFile), activation{t.Ticket, Copy{At: m.At, Size: m.Bytes}})
}

// tree makes the entries of an archive. Each has to lie in a folder that an earlier one has made, so none is reached
// through a link.
type tree struct {
	*os.Root
	open []*tar.Header // the folders that lead to the last entry; they get their modes and times when they are left
}

func unpackInto(dir, name string, bare io.Reader) (m archive.DataManifest, err error) {
	var t tree
	if t.Root, err = os.OpenRoot(dir); err != nil {
		return m, err
	}
	defer t.Close()
	if m, err = archive.ReadData(bare, name, t.add); err != nil {
		return m, err
	}
	if len(t.open) == 0 {
		return m, fmt.Errorf("%w: it has no folder %s", archive.ErrDamaged, archive.DataDir)
	}
	return m, t.leave("")
}

// leave finishes the open folders up to one.
func (t *tree) leave(until string) error {
	for n := len(t.open) - 1; n >= 0 && t.open[n].Name != until; n-- {
		if err := t.finish(t.open[n]); err != nil {
			return err
		}
		t.open = t.open[:n]
	}
	return nil
}

func (t *tree) add(h *tar.Header, content io.Reader) error {
	first := len(t.open) == 0 && h.Name == archive.DataDir && h.Typeflag == tar.TypeDir
	err := t.leave(filepath.Dir(h.Name))
	switch {
	case err != nil:
		return err
	case len(t.open) == 0 && !first || h.Name != filepath.Clean(h.Name):
		return fmt.Errorf("%w: %.200q lies in none of its folders", archive.ErrDamaged, h.Name)
	case h.Typeflag == tar.TypeDir:
		t.open = append(t.open, h)
		return t.Mkdir(h.Name, 0o700)
	case h.Typeflag == tar.TypeSymlink:
		if err := t.Symlink(h.Linkname, h.Name); err != nil {
			return err
		}
		return t.Lchown(h.Name, h.Uid, h.Gid)
	case h.Typeflag != tar.TypeReg:
		return fmt.Errorf("%w: %.200q is no file, folder or symbolic link", archive.ErrDamaged, h.Name)
	}
	f, err := t.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return t.finish(h)
}

// finish sets the owner first, since that takes the bits for setuid and setgid away.
func (t *tree) finish(h *tar.Header) error {
	return errors.Join(t.Lchown(h.Name, h.Uid, h.Gid), t.Chmod(h.Name, h.FileInfo().Mode()&^fs.ModeType), t.Chtimes(h.Name, h.ModTime, h.ModTime))
}

// putBack leaves the note, by which a repeated step knows that it is done.
func (t *task) putBack(ctx context.Context) (any, error) {
	var was activation
	if readJSON(t.restored(restoredFile), &was) != nil || was.Ticket != t.Ticket {
		return nil, errors.New("the data of the backup is not there any more: type the command again")
	}
	if !exists(t.restored(archive.DataDir)) {
		return was.Copy, nil
	}
	if err := t.retire(ctx); err != nil {
		return nil, err
	}
	return was.Copy, rename(t.restored(archive.DataDir), t.data())
}
