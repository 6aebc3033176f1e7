package steps

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/backup/archive"
	"relevo.dev/relevo/agent/storage/mirror"
)

// The steps for backups. The archive travels through the socket of a ticket, as a copy does.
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
	l, err := t.host.Listen(t.args.Ticket)
	if err != nil {
		return err
	}
	defer l.Close()
	conn, err := accept(ctx, l)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return use(conn)
}

// pack must not keep the application from starting on this host, which may use up the generation. So it proves at its
// end that the generation is still there.
func (t *task) pack(ctx context.Context) error {
	return t.connected(ctx, func(conn net.Conn) error {
		g, err := t.pinNewest(ctx)
		if err != nil {
			return err
		}
		out := bufio.NewWriterSize(conn, streamBuffer)
		err = archive.WriteData(out, archive.DataManifest{Name: t.args.Name, Version: t.args.Version, At: time.Now().UTC(), Bytes: g.Size}, func(tw archive.DataWriter) error {
			p := packer{tw, map[mirror.Inode]string{}}
			err := mirror.Walk(ctx, g.data(), p.add, nil)
			if !exists(g.path(copyFile)) || !exists(g.data()) {
				return fmt.Errorf("the copy of %s was replaced while it was read: run the backup again", t.args.Name)
			}
			return err
		})
		if err != nil {
			return err
		}
		return out.Flush()
	})
}

// xattrPrefix marks an extended attribute among the PAX records of an entry, as GNU tar does.
const xattrPrefix = "SCHILY.xattr."

var (
	escapeXattr   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeXattr = strings.NewReplacer("%25", "%", "%3D", "=")
)

type packer struct {
	archive.DataWriter
	firstName map[mirror.Inode]string
}

func (p packer) add(e *mirror.Entry) (err error) {
	st := &e.Stat
	h := &tar.Header{Format: tar.FormatPAX, Name: filepath.Join(archive.DataDir, e.Path), Mode: int64(st.Mode &^ unix.S_IFMT),
		Uid: int(st.Uid), Gid: int(st.Gid), ModTime: e.ModTime(), PAXRecords: map[string]string{}}
	if e.IsSymlink() {
		h.Typeflag = tar.TypeSymlink
		if h.Linkname, err = e.Target(); err != nil {
			return err
		}
		return p.WriteHeader(h)
	}
	if first := p.firstName[e.Inode()]; first != "" {
		h.Typeflag, h.Linkname = tar.TypeLink, first
		return p.WriteHeader(h)
	}
	f, err := e.Open()
	if err != nil {
		return err
	}
	defer f.Close()
	attrs, err := mirror.ReadAttrs(f)
	if err != nil {
		return err
	}
	for name, value := range attrs.Xattrs {
		h.PAXRecords[xattrPrefix+escapeXattr.Replace(name)] = value
	}
	if e.IsDir() {
		h.Typeflag = tar.TypeDir
		return p.WriteHeader(h)
	}
	if st.Nlink > 1 {
		p.firstName[e.Inode()] = h.Name
	}
	h.Typeflag, h.Size = tar.TypeReg, st.Size
	if st.Blocks*512+leastHole <= st.Size {
		return p.WriteSparse(*h, f, extentsOf(f, st.Size))
	}
	if err := p.WriteHeader(h); err != nil {
		return err
	}
	_, err = io.CopyN(p, f, h.Size)
	return err
}

// leastHole is the shortest that is left out of an archive. Shorter ones compress well enough.
const leastHole = 1 << 20

// extentsOf returns the parts of a file that an archive has to store.
func extentsOf(f *os.File, size int64) (extents []archive.Extent) {
	shortest := max(leastHole, size/archive.MaxExtents)
	for start, end := range mirror.Extents(f, size) {
		if last := len(extents) - 1; last >= 0 && start-extents[last].Offset-extents[last].Length < shortest {
			extents[last].Length = end - extents[last].Offset
		} else {
			extents = append(extents, archive.Extent{Offset: start, Length: end - start})
		}
	}
	return extents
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
	var m archive.DataManifest
	err := t.withinRoom(ctx, func(ctx context.Context) error {
		return t.connected(ctx, func(conn net.Conn) (err error) {
			m, err = unpackInto(ctx, dir, t.args.Name, bufio.NewReaderSize(conn, streamBuffer))
			return err
		})
	})
	if errors.Is(err, unix.ENOSPC) {
		err = errors.New("its disk has no room for the data: free some, or choose another place with --to HOST:DIRECTORY")
	}
	if err == nil {
		err = mirror.Flush(dir)
	}
	if err != nil {
		_ = os.RemoveAll(dir) // else the next try does it
		return err
	}
	return writeJSON(t.restored(restoredFile), activation{t.args.Ticket, Copy{At: m.At, Size: m.Bytes}})
}

// tree makes the entries of an archive. Each has to lie in a folder that an earlier one has made, so none is reached
// through a link.
type tree struct {
	*os.Root
	ctx  context.Context
	open []*tar.Header // the folders that lead to the last entry; they get their modes and times when they are left
}

func unpackInto(ctx context.Context, dir, name string, bare io.Reader) (m archive.DataManifest, err error) {
	t := tree{ctx: ctx}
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
		return attrsOf(h).Symlink(t.Root, h.Linkname, h.Name)
	case h.Typeflag == tar.TypeLink:
		return t.Link(h.Linkname, h.Name)
	case h.Typeflag != tar.TypeReg:
		return fmt.Errorf("%w: %.200q is no file, folder or symbolic link", archive.ErrDamaged, h.Name)
	}
	f, err := mirror.OpenIn(t.Root, h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = mirror.WriteSparse(t.ctx, f, content, h.Size)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return t.finish(h)
}

func (t *tree) finish(h *tar.Header) error { return attrsOf(h).Apply(t.Root, h.Name) }

func attrsOf(h *tar.Header) mirror.Attrs {
	attrs := mirror.Attrs{Mode: uint32(h.Mode), UID: uint32(h.Uid), GID: uint32(h.Gid), ModTime: h.ModTime, Xattrs: map[string]string{}}
	for key, value := range h.PAXRecords {
		if name, isXattr := strings.CutPrefix(key, xattrPrefix); isXattr {
			attrs.Xattrs[unescapeXattr.Replace(name)] = value
		}
	}
	return attrs
}

// putBack leaves the note, by which a repeated step knows that it is done.
func (t *task) putBack(context.Context) (any, error) {
	var was activation
	if readJSON(t.restored(restoredFile), &was) != nil || was.Ticket != t.args.Ticket {
		return nil, errors.New("the data of the backup is not there any more: type the command again")
	}
	if !exists(t.restored(archive.DataDir)) {
		return was.Copy, nil
	}
	if _, err := t.putAside(); err != nil {
		return nil, err
	}
	return was.Copy, rename(t.restored(archive.DataDir), t.data())
}
