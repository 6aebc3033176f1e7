package files

import (
	"path/filepath"
	"slices"
	"strings"
)

// form reads the text of a file. Messages call the file name.
type form func(name string, text []byte) ([]Service, []*Error)

// formOf returns the form of a file by the ending of its name, nil if it has none for services.
// Windows adds .txt and does not show it, and editors add .xml: hidden is the name without that.
func formOf(name string) (f form, hidden string) {
	plain := name
	if end := strings.ToLower(filepath.Ext(name)); end == ".txt" || end == ".xml" {
		plain = name[:len(name)-len(end)]
		hidden = plain
	}
	switch strings.ToLower(filepath.Ext(plain)) {
	case ".yaml", ".yml":
		return ParseYAML, hidden
	case ".service":
		return ParseXML, hidden
	}
	return nil, ""
}

// asideEndings lists the endings of files that editors, dpkg and people put aside.
var asideEndings = []string{"~", "#", ".bak", ".backup", ".disabled", ".off", ".old", ".orig", ".save", ".swp", ".tmp"}

// isAside reports whether nobody means a file without a form to be read.
func isAside(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "readme") || strings.Contains(name, ".dpkg-") || strings.Contains(name, ".ucf-") ||
		slices.ContainsFunc(asideEndings, func(end string) bool { return strings.HasSuffix(name, end) })
}
