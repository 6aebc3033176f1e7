package archive

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// The data of an application is an archive of its own, beside that of the cluster. So no failure of it harms that one,
// and nobody reads gigabytes to restore a datastore.
const (
	dataManifestFile = "application.json" // the first entry
	dataSumFile      = "stream.sha256"    // the last: the sum of all bytes before its content
	// DataDir has all other entries, each after its directory.
	DataDir = "data"
)

const useOriginal = "use the original file, since the checksum covers the archive itself, or copy the unpacked files into the data directory"

// DataManifest describes the data of an application.
type DataManifest struct {
	Format  int       `json:"format"`
	Name    string    `json:"name"`
	Version string    `json:"version"` // of the application
	At      time.Time `json:"at"`
	Bytes   int64     `json:"bytes"` // that it took on its disk
}

func hexSum(h hash.Hash) []byte { return fmt.Appendf(nil, "%x\n", h.Sum(nil)) }

const sumBytes = 2*sha256.Size + 1

// WriteData writes a bare archive with the entries that fill adds. After an error it lacks its sum.
func WriteData(w io.Writer, m DataManifest, fill func(DataWriter) error) error {
	m.Format = Format
	text, err := json.Marshal(m)
	h := sha256.New()
	raw := io.MultiWriter(w, h)
	tw := tar.NewWriter(raw)
	if err == nil {
		err = tw.WriteHeader(&tar.Header{Name: dataManifestFile, Size: int64(len(text)), Mode: 0o600, ModTime: m.At})
	}
	if err == nil {
		_, err = tw.Write(text)
	}
	if err == nil {
		err = fill(DataWriter{tw, raw})
	}
	if err == nil {
		err = tw.WriteHeader(&tar.Header{Name: dataSumFile, Size: sumBytes, Mode: 0o600, ModTime: m.At})
	}
	if err == nil {
		_, err = tw.Write(hexSum(h))
	}
	if err != nil {
		return err
	}
	return tw.Close()
}

// ReadData reads a bare archive of an application to its end, and checks its sum. each gets the entries, with names
// that are not checked; nil = nobody does. They are sound only if ReadData succeeds.
func ReadData(r io.Reader, name string, each func(*tar.Header, io.Reader) error) (m DataManifest, err error) {
	h := sha256.New()
	tr := tar.NewReader(io.TeeReader(r, h))
	entry, err := tr.Next()
	switch {
	case err != nil:
		return m, rewordError(err)
	case entry.Name != dataManifestFile && isRepacked(tr, entry.Name, dataManifestFile, dataSumFile):
		return m, repackedError{useOriginal}
	case entry.Name != dataManifestFile || json.NewDecoder(io.LimitReader(tr, maxManifest)).Decode(&m) != nil && m.Format <= Format:
		return m, fmt.Errorf("%w with the data of an application: it does not begin with %s", ErrForeign, dataManifestFile)
	case m.Format > Format:
		return m, fmt.Errorf("%w: upgrade relevo on this host", ErrNewer)
	case m.Name != name && m.Name != api.NamespaceApp(api.AppNamespace(name)): // A service may have been part of its namespace.
		return m, fmt.Errorf("%w for %s: it has the data of %.50q", ErrForeign, name, m.Name)
	}
	sanitize.All(&m, sanitize.MaxItems)
	for {
		if entry, err = tr.Next(); err != nil && !errors.Is(err, tar.ErrInsecurePath) {
			return m, rewordError(err)
		}
		if entry.Name == dataSumFile {
			break
		}
		if each != nil {
			if err := each(entry, tr); err != nil {
				return m, rewordError(err)
			}
		}
	}
	want, got := hexSum(h), make([]byte, sumBytes)
	if _, err := io.ReadFull(tr, got); err != nil {
		return m, rewordError(err)
	}
	if string(got) != string(want) {
		return m, fmt.Errorf("%w: its checksum is wrong; if it was unpacked and packed again, %s", ErrDamaged, useOriginal)
	}
	return m, readEnd(r)
}
