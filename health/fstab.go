package health

import (
	"strings"

	"relevo.dev/relevo/health/storage"
)

// fstabEntry is a line of /etc/fstab: how the administrator wants a file system to be mounted.
type fstabEntry struct {
	point    string
	readOnly bool
}

const maxFstabEntries = 64

func readFstab(f *fileReader) []fstabEntry {
	text, err := f.read("/etc/fstab")
	if err != nil {
		return nil
	}
	var entries []fstabEntry
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		if len(entries) == maxFstabEntries {
			break
		}
		fields := strings.Fields(string(line)) // device, mount point, type, options
		if len(fields) < 4 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		entry := fstabEntry{point: storage.Unescape(fields[1])}
		for option := range strings.SplitSeq(fields[3], ",") {
			switch option {
			case "ro":
				entry.readOnly = true
			case "rw":
				entry.readOnly = false
			}
		}
		entries = append(entries, entry)
	}
	return entries
}

// meantReadOnly reports whether a file system is read-only on purpose.
func meantReadOnly(fstab []fstabEntry, point, kind string) Truth {
	switch kind {
	case "squashfs", "erofs", "iso9660", "cramfs":
		return Yes // these kinds cannot be written
	}
	for _, e := range fstab {
		if e.point == point && point != "" {
			return TruthOf(e.readOnly)
		}
	}
	return Maybe
}
