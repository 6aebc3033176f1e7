package lost

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
)

// IndexFile lists the objects in a directory that Write has written, and the deleted ones, which
// have no file.
const IndexFile = "index.json"

// Write writes the newest lost value of every object of a report that was not deleted into a
// folder. RESOURCE/NAMESPACE/NAME.REVISION.raw is the value in the datastore, byte for byte.
// For a value in JSON there is also a .json, indented. Objects without a namespace are in "_".
// Write sets Object.File.
//
// Write creates the directory, or uses an empty one. There may be Secrets among the objects, so
// only the directory's owner may have access. After an error the files that were written stay.
func Write(ctx context.Context, r *Report, dir string) error {
	root, err := openFolder(dir)
	if err != nil {
		return fmt.Errorf("write what was lost to %s: %w", dir, err)
	}
	err = withReader(ctx, r.store, r.Path, func(kept Reader) error {
		for i := range r.Objects {
			if err := writeObject(ctx, root, kept, &r.Objects[i]); err != nil {
				return err
			}
		}
		index, err := json.MarshalIndent(r, "", "  ")
		if err != nil {
			return err
		}
		return writeFile(root, IndexFile, append(index, '\n'))
	})
	if err := errors.Join(markDamaged(r.store, err), root.Close()); err != nil {
		return fmt.Errorf("write what was lost to %s: %w", dir, err)
	}
	return nil
}

// openFolder creates the directory, or checks that it is empty. Through an os.Root nothing can be
// written outside it, whatever the objects are called.
func openFolder(dir string) (*os.Root, error) {
	err := os.Mkdir(dir, 0o700)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	if err := checkPrivate(root); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

// checkPrivate checks that the directory is empty and that only its owner has access.
func checkPrivate(root *os.Root) error {
	f, err := root.Open(".")
	if err != nil {
		return err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return err
	}
	if st.Mode().Perm()&0o077 != 0 {
		return fmt.Errorf("other users have access (mode %04o), and there may be Secrets among the objects; name a folder that does not exist yet", st.Mode().Perm())
	}
	switch _, err := f.Readdirnames(1); {
	case err == nil:
		return errors.New("it is not empty; name a folder that does not exist yet")
	case errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}

func writeObject(ctx context.Context, root *os.Root, kept Reader, o *Object) error {
	if o.Op != Create && o.Op != Update {
		return nil
	}
	value, err := kept.Value(ctx, o.Path, o.Revision)
	if err != nil {
		return err
	}
	folder := path.Join(fileName(o.Resource), fileName(o.Namespace))
	if err := root.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	name := path.Join(folder, fmt.Sprintf("%s.%d", fileName(o.Name), o.Revision))
	o.File = name + ".raw"
	if err := writeFile(root, o.File, value); err != nil {
		return err
	}
	var text bytes.Buffer
	if o.Encoding != JSON || !mayIndent(value) || json.Indent(&text, value, "", "  ") != nil {
		return nil
	}
	text.WriteByte('\n')
	return writeFile(root, name+".json", text.Bytes())
}

// mayIndent reports whether a value in JSON stays small when it is indented. Each line begins
// with its depth in spaces, so a megabyte of brackets and zeros could become gigabytes.
func mayIndent(value []byte) bool {
	quoted, depth, size := false, int64(0), int64(0)
	for i := 0; i < len(value); i++ {
		switch c := value[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{', c == '[':
			depth++
			size += 2 * depth
		case c == '}', c == ']':
			depth--
			size += 2 * depth
		case c == ',':
			size += 2 * depth
		}
	}
	return size <= 1<<20+16*int64(len(value))
}

func writeFile(root *os.Root, name string, data []byte) error {
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

// maxFileName leaves room for the revision and the suffix in the 255 bytes of a file name.
const maxFileName = 200

// fileName turns any text into one file name. Bytes that are not plain, and a dot in front,
// become %XX. The end of a long text becomes its checksum, and an empty one becomes "_". If two
// names still look alike, the revision behind them differs.
func fileName(s string) string {
	var b strings.Builder
	for i := range len(s) {
		c := s[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_', c == '.' && i > 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	name := b.String()
	if name == "" {
		return "_"
	}
	if len(name) > maxFileName {
		sum := sha256.Sum256([]byte(s))
		name = name[:maxFileName-17] + "%" + hex.EncodeToString(sum[:8])
	}
	return name
}
