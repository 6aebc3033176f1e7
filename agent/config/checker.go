package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
)

// Checker remembers whether the files of a configuration have a mistake, until one of them changes.
type Checker struct {
	Path string

	mu      sync.Mutex
	dropIns []File
	stamp   string
	err     error
}

// Check returns what is wrong with the files as they are now. A mistake that nobody notices stops the next
// start of the agent.
func (f *Checker) Check() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	stamp := f.currentStamp()
	if stamp == f.stamp {
		return f.err
	}
	files, err := ReadFiles(f.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // no file, as in tests; or it is being replaced
	}
	if err != nil {
		return err
	}
	f.dropIns = files.DropIns
	f.stamp = stamp
	_, f.err = files.ForAgent()
	return f.err
}

// currentStamp changes with any of the files, and reads none of them. A new drop-in changes its directory.
func (f *Checker) currentStamp() string {
	var stamp []byte
	for _, file := range append([]File{{Path: f.Path}, {Path: DropInDir(f.Path)}}, f.dropIns...) {
		stamp = append(stamp, '/')
		if info, err := os.Stat(file.Path); err == nil {
			stamp = fmt.Append(stamp, info.ModTime().UnixNano(), info.Size())
		}
	}
	return string(stamp)
}
