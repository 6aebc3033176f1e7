package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// unpack copies this binary to DATA_DIR/data/HASH/bin, once for each version, and returns that directory.
func unpack(dataDir string) (bin string, err error) {
	data := filepath.Join(dataDir, "data")
	dir := fmt.Sprintf("%s/%x", data, sha256.Sum256([]byte(version)))
	bin = dir + "/bin"
	if _, err := os.Stat(bin + "/k3s"); err == nil {
		return bin, nil
	}
	binary, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(bin, 0o755); err != nil {
		return "", err
	}
	if err := os.Rename(data+"/current", data+"/previous"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if err := os.Symlink(dir, data+"/current"); err != nil {
		return "", err
	}
	for _, name := range []string{shimName, "k3s-server", "k3s-agent"} {
		if err := symlink("k3s", bin+"/"+name); err != nil {
			return "", err
		}
	}
	return bin, write(bin+"/k3s", binary, 0o755)
}

// importImages logs the archives that k3s would import at this start, and records them as k3s does.
func importImages(dataDir string) error {
	type record struct {
		Size    int64     `json:"size"`
		ModTime time.Time `json:"modTime"`
	}
	dir := filepath.Join(dataDir, "agent", "images")
	known, present := map[string]record{}, map[string]record{}
	cache, cacheErr := os.ReadFile(dir + "/.cache.json")
	_ = json.Unmarshal(cache, &known) // it is empty at first
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		info, err := entry.Info()
		if err != nil || !strings.HasSuffix(strings.TrimSuffix(strings.TrimSuffix(path, ".zst"), ".gz"), ".tar") {
			continue
		}
		if was := known[path]; was.Size != info.Size() || info.ModTime().After(was.ModTime) {
			logLine("info", "Importing images from "+path)
		}
		present[path] = record{info.Size(), info.ModTime().Truncate(time.Second)}
	}
	if cacheErr != nil {
		return nil
	}
	cache, err := json.Marshal(present)
	if err != nil {
		return err
	}
	return write(dir+"/.cache.json", cache, 0o644)
}
