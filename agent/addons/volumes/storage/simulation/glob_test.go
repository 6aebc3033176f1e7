package simulation

import (
	"os"
	"path/filepath"
	"strings"
)

// glob is [filepath.Glob], which would read each directory to find a plain name in it. This runs twice for every step.
func glob(pattern string) (paths []string) {
	name := filepath.Base(pattern)
	if strings.ContainsAny(name, `*?[\`) {
		paths, _ = filepath.Glob(pattern)
		return paths
	}
	dirs, _ := filepath.Glob(filepath.Dir(pattern))
	for _, dir := range dirs {
		if _, err := os.Lstat(dir + "/" + name); err == nil {
			paths = append(paths, dir+"/"+name)
		}
	}
	return paths
}
