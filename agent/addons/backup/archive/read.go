package archive

import (
	"archive/tar"
	"bytes"
	"compress/flate"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/sanitize"
)

// ErrForeign means that a file is something else than a backup.
var ErrForeign = errors.New("it is no backup of relevo")

// ErrNewer means that a backup has a format of a later release.
var ErrNewer = errors.New("it is too new")

// ErrDamaged means that a backup is not as it was written.
var ErrDamaged = errors.New("it is damaged")

// Limits of what is no content: headers and padding of each file, a line of the sums, and the zeros at the end.
const (
	maxName    = 4096
	maxSums    = 4 << 20
	maxPadding = 1 << 20
)

func (m *Manifest) validate() error {
	switch {
	case m.Format > Format:
		return fmt.Errorf("%w: it has format %d, from relevo %.40q, and this release reads up to format %d; upgrade relevo on this host", ErrNewer, m.Format, m.Relevo, Format)
	case m.Format < 1 || m.Cluster == "" || m.databaseName() == "" || m.DatastoreBytes < 0 || m.OtherBytes < 0 || m.Revision < 0:
		return ErrForeign
	case m.DatastoreBytes > MaxDatastore:
		return fmt.Errorf("its datastore has %d MiB, and %d MiB is the limit", m.DatastoreBytes>>20, MaxDatastore>>20)
	case m.OtherBytes > maxSmall:
		return fmt.Errorf("its keys and settings have %d MiB, and %d MiB is the limit", m.OtherBytes>>20, maxSmall>>20)
	}
	return nil
}

// Read reads a bare archive to its end, and checks every sum. database is called once with the manifest, before all
// else is read. It may refuse the backup, or returns where the database goes. That is sound only if Read succeeds.
func Read(r io.Reader, database func(Manifest) (io.Writer, error)) (*Contents, error) {
	in := &reader{tar: tar.NewReader(r), sums: map[string]string{}, Files: map[string][]byte{}}
	if err := in.readManifest(); err != nil {
		return nil, err
	}
	to, err := database(in.Manifest)
	if err != nil {
		return nil, err
	}
	if err := in.readFiles(to); err != nil {
		return nil, rewordError(err)
	}
	if err := readEnd(r); err != nil {
		return nil, err
	}
	return &in.Contents, nil
}

// readEnd reads what follows an archive: gzip and age check their own ends only then.
func readEnd(r io.Reader) error {
	n, err := io.Copy(io.Discard, io.LimitReader(r, maxPadding))
	if n == maxPadding {
		return fmt.Errorf("%w: it goes on after its end", ErrDamaged)
	}
	return rewordError(err)
}

// Discard is the argument of [Read] that keeps no database.
func Discard(Manifest) (io.Writer, error) { return io.Discard, nil }

func rewordError(err error) error {
	var corrupt flate.CorruptInputError
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return fmt.Errorf("%w: it is cut off", ErrDamaged)
	case errors.Is(err, tar.ErrHeader), errors.Is(err, gzip.ErrChecksum), errors.Is(err, gzip.ErrHeader), errors.As(err, &corrupt):
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}

type reader struct {
	Contents
	tar     *tar.Reader
	entries int
	sums    map[string]string // of what was read, by name
}

// next returns the name and the size of the next file. It passes directories, which a person's tar adds.
func (in *reader) next() (name string, size int64, err error) {
	for {
		h, err := in.tar.Next()
		if err != nil && !errors.Is(err, tar.ErrInsecurePath) {
			return "", 0, err
		}
		name = strings.TrimPrefix(h.Name, "./")
		switch in.entries++; {
		case in.entries > maxFiles:
			return "", 0, fmt.Errorf("%w: it has more than %d files", ErrDamaged, maxFiles)
		case h.Typeflag == tar.TypeDir:
			continue
		case len(name) > maxName || !fs.ValidPath(name) || strings.ContainsFunc(name, sanitize.Unprintable):
			return "", 0, fmt.Errorf("%w: the name %.200q leads out of it, or is no plain path", ErrDamaged, h.Name)
		case h.Typeflag != tar.TypeReg:
			return "", 0, fmt.Errorf("%w: %.200q is no plain file", ErrDamaged, name)
		case in.sums[name] != "":
			return "", 0, fmt.Errorf("%w: it has %.200q twice", ErrDamaged, name)
		}
		return name, h.Size, nil
	}
}

// copyTo reads the present file, and notes its sum.
func (in *reader) copyTo(w io.Writer, name string) error {
	h := sha256.New()
	_, err := io.Copy(io.MultiWriter(w, h), in.tar)
	in.sums[name] = fmt.Sprintf("%x", h.Sum(nil))
	return err
}

// repackCommand puts the manifest first, which has to be read before any data is accepted.
const repackCommand = "tar -czf ../repaired.tar.gz " + manifestFile + " $(ls | grep -vx " + manifestFile + ")"

// repackedError is an [ErrForeign], so that nothing takes the file for one that relevo has written.
type repackedError struct{ advice string }

func (e repackedError) Error() string {
	return "it was unpacked and packed again, and its files are in another order or directory: " + e.advice
}

func (repackedError) Is(target error) bool { return target == ErrForeign }

// isRepacked reports whether an archive has files of all names, in any directory. first was read already.
func isRepacked(r *tar.Reader, first string, names ...string) bool {
	for range maxFiles {
		if names = slices.DeleteFunc(names, func(name string) bool { return name == path.Base(first) }); len(names) == 0 {
			return true
		}
		h, err := r.Next()
		if err != nil || h.Size > MaxDatastore {
			return false
		}
		first = h.Name
	}
	return false
}

func (in *reader) readManifest() error {
	name, size, err := in.next()
	switch {
	case errors.Is(err, errBrokenSeal):
		return err
	case name == dataManifestFile:
		return fmt.Errorf("%w for a cluster: it has the data of an application, for `sudo relevo app restore NAME --from FILE`", ErrForeign)
	case err == nil && name != manifestFile && isRepacked(in.tar, name, sumsFile, manifestFile):
		return repackedError{"`" + repackCommand + "` in the directory that has " + manifestFile + " restores the order"}
	case errors.Is(err, tar.ErrHeader), errors.Is(err, io.EOF), errors.Is(err, ErrDamaged), err == nil && (name != manifestFile || size > maxManifest):
		return fmt.Errorf("%w: it does not begin with %s", ErrForeign, manifestFile)
	case err != nil:
		return rewordError(err)
	}
	var text bytes.Buffer
	if err := in.copyTo(&text, name); err != nil {
		return rewordError(err)
	}
	// A newer format may have other types, and has to be named all the same.
	if err := json.Unmarshal(text.Bytes(), &in.Manifest); err != nil && in.Format <= Format {
		return fmt.Errorf("%w: its %s cannot be read", ErrForeign, manifestFile)
	}
	sanitize.All(&in.Manifest, sanitize.MaxItems)
	return in.validate()
}

func (in *reader) readFiles(database io.Writer) error {
	var listed bytes.Buffer
	for left := in.OtherBytes; ; {
		name, size, err := in.next()
		switch {
		case errors.Is(err, io.EOF):
			return in.verifySums(listed.String())
		case err != nil:
		case name == in.databaseName() && size == in.DatastoreBytes:
			err = in.copyTo(database, name)
		case name == sumsFile && size <= maxSums:
			err = in.copyTo(&listed, name)
		case name == in.databaseName() || size > left:
			err = fmt.Errorf("%w: %.200q has %d bytes, which is not what its %s says", ErrDamaged, name, size, manifestFile)
		default:
			var data bytes.Buffer
			err = in.copyTo(&data, name)
			in.Files[name], left = data.Bytes(), left-size
		}
		if err != nil {
			return err
		}
	}
}

func (in *reader) verifySums(listed string) error {
	if in.sums[sumsFile] == "" || in.sums[in.databaseName()] == "" {
		return io.ErrUnexpectedEOF
	}
	delete(in.sums, sumsFile)
	for line := range strings.Lines(listed) {
		sum, name, _ := strings.Cut(strings.TrimRight(line, "\r\n"), "  ")
		switch in.sums[name] {
		case "":
			return fmt.Errorf("%w: %.200q is missing", ErrDamaged, name)
		case sum:
			delete(in.sums, name)
		default:
			return fmt.Errorf("%w: the checksum of %.200q is wrong", ErrDamaged, name)
		}
	}
	if len(in.sums) > 0 {
		return fmt.Errorf("%w: %.200q has no checksum", ErrDamaged, slices.Min(slices.Collect(maps.Keys(in.sums))))
	}
	return nil
}
