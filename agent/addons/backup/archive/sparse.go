package archive

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"path"
	"strconv"
)

// MaxExtents keeps the map of a sparse file below the megabyte that readers accept.
const MaxExtents = 16 << 10

const (
	tarBlock     = 512
	sparsePrefix = "GNU.sparse."
)

// Extent is a part of a file that is no hole.
type Extent struct{ Offset, Length int64 }

// DataWriter adds entries to the data of an application.
type DataWriter struct {
	*tar.Writer
	raw io.Writer // below the tar.Writer
}

// WriteSparse adds a regular file, of which it reads and stores only some extents. They ascend, and begin at multiples
// of 512. The entry has GNU's sparse format 1.0, which archive/tar reads and does not write.
func (w DataWriter) WriteSparse(h tar.Header, file io.ReaderAt, extents []Extent) error {
	// GNU tar takes the size of the file from the last extent.
	table, size := fmt.Appendf(nil, "%d\n", len(extents)+1), int64(0)
	var content []io.Reader
	for _, e := range extents {
		table, size = fmt.Appendf(table, "%d\n%d\n", e.Offset, e.Length), size+e.Length
		content = append(content, io.NewSectionReader(file, e.Offset, e.Length))
	}
	table = fmt.Appendf(table, "%d\n0\n", h.Size)
	table = append(table, padding(int64(len(table)))...)
	header, err := sparseHeader(h, int64(len(table))+size)
	if err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if _, err := w.raw.Write(append(header, table...)); err != nil {
		return err
	}
	if _, err := io.CopyN(w.raw, io.MultiReader(content...), size); err != nil {
		return err
	}
	_, err = w.raw.Write(padding(size))
	return err
}

func padding(size int64) []byte { return make([]byte, -size&(tarBlock-1)) }

// sparseHeader encodes the header of a sparse file whose entry has some size. archive/tar drops the records of that
// format, so it gets them under a random prefix of the same length.
func sparseHeader(h tar.Header, size int64) ([]byte, error) {
	disguise := rand.Text()[:len(sparsePrefix)]
	records := map[string]string{disguise + "major": "1", disguise + "minor": "0", disguise + "name": h.Name, disguise + "realsize": strconv.FormatInt(h.Size, 10)}
	maps.Copy(records, h.PAXRecords)
	// A tar that does not know the format must not unpack the entry under the name of the file.
	h.Name = path.Join(path.Dir(h.Name), "GNUSparseFile.0", path.Base(h.Name))
	h.Format, h.PAXRecords, h.Size = tar.FormatPAX, records, size
	var header bytes.Buffer
	err := tar.NewWriter(&header).WriteHeader(&h)
	return bytes.ReplaceAll(header.Bytes(), []byte(disguise), []byte(sparsePrefix)), err
}
