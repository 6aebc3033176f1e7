package folder

import (
	"os"
	"path/filepath"
	"strings"
)

// dataMark keeps a backup that a person has renamed from being taken for data, and pruned.
const dataMark = ".app-"

func trimExtension(backup string) string {
	return strings.TrimSuffix(strings.TrimSuffix(backup, sealed), plain)
}

// DataFile returns the path of the file with an application's data that belongs to a backup.
func DataFile(backup, application string) string {
	if strings.HasSuffix(backup, sealed) {
		return trimExtension(backup) + dataMark + application + sealed
	}
	return trimExtension(backup) + dataMark + application + plain
}

// DataBeside returns the applications whose data lies beside a backup.
func DataBeside(backup string) []string {
	entries, _ := os.ReadDir(filepath.Dir(backup)) // then none is known
	return applicationsWithData(entries, backup)
}

// DataBytes returns the size of the files with the data of these applications, beside a backup.
func DataBytes(backup string, applications []string) (bytes int64) {
	for _, name := range applications {
		if info, err := os.Stat(DataFile(backup, name)); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

func applicationsWithData(entries []os.DirEntry, backup string) (applications []string) {
	backup = filepath.Base(backup)
	for _, e := range entries {
		name := strings.TrimPrefix(trimExtension(e.Name()), trimExtension(backup)+dataMark)
		if e.Name() == DataFile(backup, name) {
			applications = append(applications, name)
		}
	}
	return applications
}
