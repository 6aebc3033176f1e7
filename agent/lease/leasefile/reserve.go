package leasefile

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// spareSuffix names the file that keeps a page of tmpfs reserved while there is no lease. A full /run must neither stop
// a master nor keep a standby from taking over, and other programs would take any page that the lease frees.
const spareSuffix = ".spare"

// Reserve makes sure that [Write] will succeed even on a full /run. Unless a lease file or a spare file already
// occupies a page of tmpfs, it creates a spare file, which Write can overwrite.
func Reserve(path string) error {
	for _, file := range []string{path + spareSuffix, path} {
		if info, err := os.Stat(file); err == nil && info.Size() > 0 {
			return nil
		}
	}
	f, err := os.OpenFile(path+spareSuffix, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err == nil {
		_, err = f.WriteString("\n")
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("reserve room for the lease: %w", err)
	}
	return nil
}

// writeReserved writes the lease on a full file system. It overwrites the lease file in place or, if there is none, the
// spare file, which it then renames.
func writeReserved(path, text string) error {
	if overwrite(path, text) == nil {
		return nil
	}
	if err := overwrite(path+spareSuffix, text); err != nil {
		return err
	}
	return os.Rename(path+spareSuffix, path)
}

// overwrite writes text over an existing file with a single write. A shorter text is padded with spaces at the end of
// the list of units: between a write and a truncation, a reader would find the file damaged.
func overwrite(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		padding := strings.Repeat(" ", max(0, int(min(info.Size(), maxSize))-len(text)))
		_, err = f.WriteString(strings.Replace(text, "\nvip=", padding+"\nvip=", 1))
	}
	return errors.Join(err, f.Close())
}
