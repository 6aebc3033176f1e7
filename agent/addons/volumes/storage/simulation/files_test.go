package simulation

import (
	"os"
	"path/filepath"
)

func (h *machine) path(rest string) string { return filepath.Join(h.root, h.app, rest) }

func (h *machine) glob(pattern string) []string {
	paths, _ := filepath.Glob(h.path(pattern))
	return paths
}

func readLog(dir string) string {
	text, err := os.ReadFile(dir + "/log")
	if err != nil {
		text, _ = os.ReadFile(dir + "/" + claimName + "/log")
	}
	return string(text)
}

// countCopies runs twice for every step, so it saves the system calls of a glob.
func (h *machine) countCopies() (n int) {
	dir := h.path("copies")
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if _, err := os.Lstat(dir + "/" + entry.Name() + "/copy.json"); err == nil {
			n++
		}
	}
	return n
}
