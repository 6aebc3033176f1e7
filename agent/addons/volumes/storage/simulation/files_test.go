package simulation

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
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

// listCopies returns the numbers of the finished generations, in ascending order. It runs twice for most steps, so it
// saves the system calls of a glob.
func (h *machine) listCopies() (numbers []int) {
	dir := h.path("copies")
	has := func(path string) bool {
		_, err := os.Lstat(dir + "/" + path)
		return err == nil
	}
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		name := entry.Name()
		if number, err := strconv.Atoi(name); err == nil && has(name+"/copy.json") && (has(name+"/data") || has(name+"/undo")) {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	return numbers
}
