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

// IndexFile is the name of the file in which Write stores the report. It also lists the deleted objects, which have
// no file of their own.
const IndexFile = "index.json"

// Write writes the newest lost value of every object of a report that was not deleted into a
// folder. RESOURCE/NAMESPACE/NAME.REVISION.raw is the value in the datastore, byte for byte.
// For a value in JSON there is also a .json, indented. Objects without a namespace are in "_".
// Write sets Object.File.
//
// Write creates the directory, or uses an empty one. There may be Secrets among the objects, so
// only the directory's owner may have access. After an error the files that were written stay.
func Write(ctx context.Context, report *Report, dir string) error {
	root, err := openFolder(dir)
	if err != nil {
		return fmt.Errorf("write what was lost to %s: %w", dir, err)
	}
	err = withReader(ctx, report.store, report.Path, func(old Reader) error {
		for i := range report.Objects {
			if err := writeObject(ctx, root, old, &report.Objects[i]); err != nil {
				return err
			}
		}
		index, err := json.MarshalIndent(report, "", "  ")
		if err != nil {
			return err
		}
		return writeFile(root, IndexFile, append(index, '\n'))
	})
	if err := errors.Join(markDamaged(report.store, err), root.Close()); err != nil {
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
	dir, err := root.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil {
		return err
	}
	if info.Mode().Perm()&0o077 != 0 {
		return fmt.Errorf("other users have access (mode %04o), and there may be Secrets among the objects; name a folder that does not exist yet", info.Mode().Perm())
	}
	switch _, err := dir.Readdirnames(1); {
	case err == nil:
		return errors.New("it is not empty; name a folder that does not exist yet")
	case errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}

// writeObject writes the files of one object, see Write, and sets its File. It skips an object that was deleted.
func writeObject(ctx context.Context, root *os.Root, old Reader, object *Object) error {
	if object.Op != Create && object.Op != Update {
		return nil
	}
	value, err := old.Value(ctx, object.Path, object.Revision)
	if err != nil {
		return err
	}
	folder := path.Join(safeFileName(object.Resource), safeFileName(object.Namespace))
	if err := root.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	name := path.Join(folder, fmt.Sprintf("%s.%d", safeFileName(object.Name), object.Revision))
	object.File = name + ".raw"
	if err := writeFile(root, object.File, value); err != nil {
		return err
	}
	var text bytes.Buffer
	if object.Encoding != JSON || !isSafeToIndent(value) || json.Indent(&text, value, "", "  ") != nil {
		return nil
	}
	text.WriteByte('\n')
	return writeFile(root, name+".json", text.Bytes())
}

// isSafeToIndent reports whether a JSON value stays small when it is indented: the added spaces may take 1 MiB plus
// 16 times the value's size. Each line begins with its depth in spaces, so a megabyte of brackets and zeros could
// become gigabytes.
func isSafeToIndent(value []byte) bool {
	inString := false
	var depth, addedSpaces int64
	for i := 0; i < len(value); i++ {
		switch c := value[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{', c == '[':
			depth++
			addedSpaces += 2 * depth
		case c == '}', c == ']':
			depth--
			addedSpaces += 2 * depth
		case c == ',':
			addedSpaces += 2 * depth
		}
	}
	return addedSpaces <= 1<<20+16*int64(len(value))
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

// safeFileName turns any text into a single file name. A leading dot, and all bytes but letters, digits, '-', '_' and
// '.', become %XX. The end of a long text is replaced by a checksum, and an empty text becomes "_". If two texts
// still give the same name, the revision that Write appends tells the files apart.
func safeFileName(s string) string {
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
		suffix := "%" + hex.EncodeToString(sum[:8])
		name = name[:maxFileName-len(suffix)] + suffix
	}
	return name
}
