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

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/api"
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

// restoredPath returns a path in the directory where a backup is unpacked. That lies outside the copies, so that the
// loss of a host never starts the workload from an old backup.
func (t *task) restoredPath(name string) string { return filepath.Join(t.dir, "restored", name) }

// withConnection listens on the Unix socket named after args.Ticket, the ID of this transfer, and calls use with the
// first connection. The connection is closed when use returns or ctx ends.
func (t *task) withConnection(ctx context.Context, use func(net.Conn) error) error {
	listener, err := t.host.Listen(t.args.Ticket)
	if err != nil {
		return err
	}
	defer listener.Close()
	conn, err := accept(ctx, listener)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return use(conn)
}

// pack streams the newest generation (stored copy) of the data as a backup archive. A failover to this host is not
// blocked meanwhile and may turn that generation into the live data, so pack checks at the end that it still exists.
func (t *task) pack(ctx context.Context) error {
	return t.withConnection(ctx, func(conn net.Conn) error {
		gen, err := t.pinNewest(ctx)
		if err != nil {
			return err
		}
		out := bufio.NewWriterSize(conn, streamBuffer)
		err = archive.WriteData(out, archive.DataManifest{
			Name:    t.args.Name,
			Version: t.args.Version,
			At:      time.Now().UTC(),
			Bytes:   gen.Size,
		}, func(tw archive.DataWriter) error {
			p := packer{DataWriter: tw, firstName: map[mirror.Inode]string{}}
			err := mirror.Walk(ctx, gen.dataDir(), p.add, nil)
			if !exists(gen.path(copyFile)) || !exists(gen.dataDir()) {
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

// add writes one entry to the tar archive, with its owner, extended attributes, hard links and holes.
func (p packer) add(e *mirror.Entry) (err error) {
	st := &e.Stat
	header := &tar.Header{
		Format:     tar.FormatPAX,
		Name:       filepath.Join(archive.DataDir, e.Path),
		Mode:       int64(st.Mode &^ unix.S_IFMT),
		Uid:        int(st.Uid),
		Gid:        int(st.Gid),
		ModTime:    e.ModTime(),
		PAXRecords: map[string]string{},
	}
	if e.IsSymlink() {
		header.Typeflag = tar.TypeSymlink
		if header.Linkname, err = e.Target(); err != nil {
			return err
		}
		return p.WriteHeader(header)
	}
	// A file that is in the archive under another name already is stored as a hard link to that.
	if first := p.firstName[e.Inode()]; first != "" {
		header.Typeflag = tar.TypeLink
		header.Linkname = first
		return p.WriteHeader(header)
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
		header.PAXRecords[xattrPrefix+escapeXattr.Replace(name)] = value
	}
	if e.IsDir() {
		header.Typeflag = tar.TypeDir
		return p.WriteHeader(header)
	}
	if st.Nlink > 1 {
		p.firstName[e.Inode()] = header.Name
	}
	header.Typeflag = tar.TypeReg
	header.Size = st.Size
	isSparse := st.Blocks*statBlockSize+minHole <= st.Size
	if isSparse {
		return p.WriteSparse(*header, f, extentsOf(f, st.Size))
	}
	if err := p.WriteHeader(header); err != nil {
		return err
	}
	_, err = io.CopyN(p, f, header.Size)
	return err
}

// statBlockSize is the unit, in bytes, in which stat(2) counts the blocks of a file.
const statBlockSize = 512

// minHole is the shortest hole that is left out of an archive. Shorter ones compress well enough.
const minHole = 1 << 20

// extentsOf returns the parts of a sparse file that an archive has to store. Parts with only a short hole between them
// are joined.
func extentsOf(f *os.File, size int64) (extents []archive.Extent) {
	// An archive allows only MaxExtents parts for a file, so a very large file needs longer holes.
	shortestHole := max(minHole, size/archive.MaxExtents)
	for start, end := range mirror.Extents(f, size) {
		if last := len(extents) - 1; last >= 0 && start-extents[last].Offset-extents[last].Length < shortestHole {
			extents[last].Length = end - extents[last].Offset
		} else {
			extents = append(extents, archive.Extent{Offset: start, Length: end - start})
		}
	}
	return extents
}

// unpack receives a backup archive, and extracts it beside the data, for putBack. It leaves nothing unless the archive
// is complete.
func (t *task) unpack(ctx context.Context) error {
	dir := t.restoredPath("")
	if err := t.ensureDir(); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	var m archive.DataManifest
	err := t.withinRoom(ctx, func(ctx context.Context) error {
		return t.withConnection(ctx, func(conn net.Conn) (err error) {
			m, err = unpackInto(ctx, dir, t.args.Name, bufio.NewReaderSize(conn, streamBuffer))
			return err
		})
	})
	if errors.Is(err, unix.ENOSPC) {
		err = errors.New("its disk has no room for the data: free some, or choose another place with --to HOST:DIRECTORY")
	}
	if err == nil {
		err = mirror.SyncFileSystem(dir)
	}
	if err != nil {
		_ = os.RemoveAll(dir) // else the next try does it
		return err
	}
	// Written last, this file tells putBack that the archive of this transfer (the ticket) is complete.
	return writeJSON(t.restoredPath(restoredFile), activation{Ticket: t.args.Ticket, Copy: Copy{At: m.At, Size: m.Bytes}})
}

// extractor makes the entries of an archive. Each has to lie in a directory that an earlier one has made, so none is reached
// through a link.
type extractor struct {
	*os.Root
	ctx      context.Context
	openDirs []*tar.Header // the directories that lead to the last entry; they get their modes and times when they are left
}

// unpackInto extracts the backup archive of the named workload into dir, and returns its manifest.
func unpackInto(ctx context.Context, dir, name string, stream io.Reader) (manifest archive.DataManifest, err error) {
	ex := extractor{ctx: ctx}
	if ex.Root, err = os.OpenRoot(dir); err != nil {
		return manifest, err
	}
	defer ex.Close()
	if manifest, err = archive.ReadData(stream, name, ex.add); err != nil {
		return manifest, err
	}
	if len(ex.openDirs) == 0 { // The top directory stays open to the end, so the archive had none.
		return manifest, fmt.Errorf("%w: it has no folder %s", archive.ErrDamaged, archive.DataDir)
	}
	const allDirs = ""
	return manifest, ex.closeDirs(allDirs)
}

// closeDirs applies the attributes of the open directories, from the innermost up to but not including until. It pops
// them off e.openDirs; until "" pops all. Attributes come last because extracting an entry changes its directory's
// time.
func (e *extractor) closeDirs(until string) error {
	for n := len(e.openDirs) - 1; n >= 0 && e.openDirs[n].Name != until; n-- {
		if err := e.applyAttrs(e.openDirs[n]); err != nil {
			return err
		}
		e.openDirs = e.openDirs[:n]
	}
	return nil
}

// add extracts one entry of the archive. It refuses one whose parent is not a directory that the archive has just
// created, so that none is written through a link.
func (e *extractor) add(header *tar.Header, content io.Reader) error {
	isTopDir := len(e.openDirs) == 0 && header.Name == archive.DataDir && header.Typeflag == tar.TypeDir
	// Entries come depth first, so the directories below this entry's parent are complete. If the parent is not among
	// the open directories, this closes them all.
	err := e.closeDirs(filepath.Dir(header.Name))
	parentUnknown := len(e.openDirs) == 0 && !isTopDir
	switch {
	case err != nil:
		return err
	case parentUnknown || header.Name != filepath.Clean(header.Name):
		return fmt.Errorf("%w: %.200q is outside the archive's folders", archive.ErrDamaged, header.Name)
	case header.Typeflag == tar.TypeDir:
		e.openDirs = append(e.openDirs, header)
		return e.Mkdir(header.Name, 0o700)
	case header.Typeflag == tar.TypeSymlink:
		return attrsOf(header).Symlink(e.Root, header.Linkname, header.Name)
	case header.Typeflag == tar.TypeLink:
		return e.Link(header.Linkname, header.Name)
	case header.Typeflag != tar.TypeReg:
		return fmt.Errorf("%w: %.200q is not a file, folder or symbolic link", archive.ErrDamaged, header.Name)
	}
	f, err := mirror.OpenIn(e.Root, header.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = mirror.WriteSparse(e.ctx, f, content, header.Size)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return e.applyAttrs(header)
}

// applyAttrs gives an extracted file or directory the attributes in its header.
func (e *extractor) applyAttrs(h *tar.Header) error { return attrsOf(h).Apply(e.Root, h.Name) }

// attrsOf returns the owner, mode, time and extended attributes in a tar header.
func attrsOf(header *tar.Header) mirror.Attrs {
	attrs := mirror.Attrs{
		Mode:    uint32(header.Mode),
		UID:     uint32(header.Uid),
		GID:     uint32(header.Gid),
		ModTime: header.ModTime,
		Xattrs:  map[string]string{},
	}
	for key, value := range header.PAXRecords {
		if name, isXattr := strings.CutPrefix(key, xattrPrefix); isXattr {
			attrs.Xattrs[unescapeXattr.Replace(name)] = value
		}
	}
	return attrs
}

// putBack makes the backup that unpack has extracted the live data, and returns its [Copy]. The present data is
// renamed to aside-TIME. args.Ticket must be the ID that unpack was given. Repeating the step changes nothing.
func (t *task) putBack(context.Context) (any, error) {
	var unpacked activation
	if readJSON(t.restoredPath(restoredFile), &unpacked) != nil || unpacked.Ticket != t.args.Ticket {
		return nil, errors.New("the data of the backup is not there any more: type the command again")
	}
	if !exists(t.restoredPath(archive.DataDir)) { // An earlier attempt has moved it into place.
		return unpacked.Copy, nil
	}
	if api.AppService(t.args.Name) != "" { // The backup may be that of its whole namespace.
		if err := t.keepOwnClaims(t.restoredPath(archive.DataDir)); err != nil {
			return nil, err
		}
	}
	if _, err := t.putAside(); err != nil {
		return nil, err
	}
	return unpacked.Copy, renameDurably(t.restoredPath(archive.DataDir), t.dataDir())
}
