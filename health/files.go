package health

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

const (
	// initialBufferSize is enough for nearly every file of /proc and /sys.
	initialBufferSize = 8 << 10
	// maxFileSize limits how much of a file is read. The largest one is /proc/self/mountinfo, with
	// about 200 bytes per line. The file systems that matter were mounted before the first
	// container.
	maxFileSize = 128 << 10
	// maxEntries limits the names from one directory.
	maxEntries = 256
)

// fileReader reads small files below a root directory into one reused buffer, because a round must
// not keep the garbage collector of a Pi Zero busy. It is not safe for concurrent use.
type fileReader struct {
	dir     *os.File // the root, kept open; nil = /
	fd      int      // the descriptor of dir; AT_FDCWD for /, -1 if there is no such directory
	buf     []byte
	dirents []byte
}

// openRoot returns a reader for the files below dir. "" and / stand for the host's root directory.
func openRoot(dir string) *fileReader {
	f := &fileReader{fd: unix.AT_FDCWD, buf: make([]byte, initialBufferSize), dirents: make([]byte, 4<<10)}
	if dir == "" || filepath.Clean(dir) == "/" {
		return f
	}
	d, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		f.fd = -1
		return f
	}
	f.dir = d
	f.fd = int(d.Fd())
	return f
}

// relativePath converts an absolute path to the form that openat needs with the reader's root.
func (f *fileReader) relativePath(path string) string {
	if f.fd == unix.AT_FDCWD {
		return path
	}
	return path[1:]
}

// open opens an absolute path below the root. It does not wait for a FIFO.
func (f *fileReader) open(path string, flags int) (int, error) {
	if f.fd == -1 {
		return -1, unix.ENOENT
	}
	for {
		fd, err := unix.Openat(f.fd, f.relativePath(path), flags|unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != unix.EINTR {
			return fd, err
		}
	}
}

// stat returns the metadata of a file.
func (f *fileReader) stat(path string) (unix.Stat_t, error) { return f.statAt(path, 0) }

// lstat returns the metadata of a file without following a symbolic link.
func (f *fileReader) lstat(path string) (unix.Stat_t, error) {
	return f.statAt(path, unix.AT_SYMLINK_NOFOLLOW)
}

func (f *fileReader) statAt(path string, flags int) (st unix.Stat_t, err error) {
	if f.fd == -1 {
		return st, unix.ENOENT
	}
	err = unix.Fstatat(f.fd, f.relativePath(path), &st, flags)
	return st, err
}

// exists reports whether there is a file or directory.
func (f *fileReader) exists(path string) bool {
	_, err := f.stat(path)
	return err == nil
}

// read returns the content of a file, up to maxFileSize. The bytes are valid until the next read.
func (f *fileReader) read(path string) ([]byte, error) {
	fd, err := f.open(path, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	n := 0
	for {
		if n == len(f.buf) {
			if n >= maxFileSize {
				return f.buf[:n], nil
			}
			f.buf = append(f.buf, make([]byte, n)...)
		}
		count, err := unix.Read(fd, f.buf[n:])
		switch {
		case err == unix.EINTR:
		case err != nil:
			return nil, err
		case count <= 0:
			return f.buf[:n], nil
		default:
			n += count
		}
	}
}

// readNumber reads a file that contains one number.
func (f *fileReader) readNumber(path string) (float64, error) {
	b, err := f.read(path)
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(string(bytes.TrimSpace(b)), 64)
}

// readValue reads a file that contains one number. The Value is unknown if that fails.
func (f *fileReader) readValue(path string) Value {
	n, err := f.readNumber(path)
	if err != nil {
		return Value{}
	}
	return Of(n)
}

// readText returns the first line of a file in printable form, cut to about maxLength bytes, or "" on any error.
func (f *fileReader) readText(path string, maxLength int) string {
	b, err := f.read(path)
	if err != nil {
		return ""
	}
	return printable(string(b[:min(len(b), utf8.UTFMax*maxLength)]), maxLength)
}

// readBigEndian32 reads a property of the device tree: 32 bits, big-endian.
func (f *fileReader) readBigEndian32(path string) (uint32, bool) {
	b, err := f.read(path)
	if err != nil || len(b) != 4 {
		return 0, false
	}
	return binary.BigEndian.Uint32(b), true
}

// Offsets of the kernel's struct linux_dirent64, the same on every architecture.
const (
	direntLength = 16 // uint16: bytes of this entry
	direntName   = 19 // ends with a zero byte
)

// eachName calls do for the name of every entry of a directory until do returns false.
func (f *fileReader) eachName(path string, visit func(name []byte) bool) error {
	fd, err := f.open(path, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for {
		n, err := unix.Getdents(fd, f.dirents)
		if err == unix.EINTR {
			continue
		}
		if err != nil || n <= 0 {
			return err
		}
		for b := f.dirents[:n]; len(b) > direntName; {
			size := int(binary.NativeEndian.Uint16(b[direntLength:]))
			if size <= direntName || size > len(b) {
				return errors.New("cannot parse a directory entry of the kernel")
			}
			name, _, _ := bytes.Cut(b[direntName:size], []byte{0})
			b = b[size:]
			if s := string(name); s == "." || s == ".." {
				continue
			}
			if !visit(name) {
				return nil
			}
		}
	}
}

// list returns the names in a directory, sorted, at most maxEntries.
func (f *fileReader) list(path string) []string {
	var names []string
	// A directory that disappears meanwhile counts as missing.
	_ = f.eachName(path, func(name []byte) bool {
		names = append(names, string(name))
		return len(names) < maxEntries
	})
	slices.Sort(names)
	return names
}

// cutLine splits off the first line, without its newline. The line is nil only if text is empty. An iterator would
// allocate wherever it is not inlined.
func cutLine(text []byte) (line, rest []byte) {
	if len(text) == 0 {
		return nil, nil
	}
	line, rest, _ = bytes.Cut(text, []byte{'\n'})
	return line, rest
}

// cutField splits off the first word. bytes.TrimLeft and bytes.IndexAny would build a table at each call, which on
// ARMv6 was most of a round.
func cutField(b []byte) (word, rest []byte) {
	for len(b) > 0 && (b[0] == ' ' || b[0] == '\t') {
		b = b[1:]
	}
	for i, c := range b {
		if c == ' ' || c == '\t' {
			return b[:i], b[i:]
		}
	}
	return b, nil
}

// maxNumber is the range of a 64-bit counter.
const maxNumber = 1 << 64

// parseNumbers fills numbers with the non-negative numbers at the start of text, and returns how many it has found.
func parseNumbers(text []byte, numbers []float64) int {
	for i := range numbers {
		var word []byte
		if word, text = cutField(text); len(word) == 0 {
			return i
		}
		n, err := strconv.ParseFloat(string(word), 64)
		if err != nil || !(n >= 0) || n > maxNumber { // !(n >= 0) also rejects NaN
			return i
		}
		numbers[i] = n
	}
	return len(numbers)
}

// parseFirstNumber returns the non-negative number at the start of text, and whether there is one.
func parseFirstNumber(text []byte) (float64, bool) {
	var numbers [1]float64
	ok := parseNumbers(text, numbers[:]) == 1
	return numbers[0], ok
}

// replaceNotExist returns missing if err says that a file does not exist, otherwise err.
func replaceNotExist(err, missing error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return missing
	}
	return err
}

// printable returns the first line of s, cut to about maxLength bytes, with "?" for each unprintable character. A zero
// byte ends the line too, because the device tree ends its strings with one.
func printable(s string, maxLength int) string {
	if i := strings.IndexAny(s, "\x00\n"); i >= 0 {
		s = s[:i]
	}
	var b strings.Builder
	for _, r := range s {
		if b.Len() >= maxLength {
			break
		}
		if r == unicode.ReplacementChar || !unicode.IsPrint(r) {
			r = '?'
		}
		b.WriteRune(r)
	}
	return strings.TrimSpace(b.String())
}
