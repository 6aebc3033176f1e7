package plaintext

import (
	"io/fs"
	"strings"
)

// ShellVariable returns the last value that a file gives to a variable, in lower case.
func ShellVariable(root fs.FS, file, name string) (value string) {
	text, _ := fs.ReadFile(root, file) // a missing file sets nothing
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(strings.TrimSpace(line), name+"="); ok {
			value = strings.ToLower(strings.Trim(rest, `"'`))
		}
	}
	return value
}
