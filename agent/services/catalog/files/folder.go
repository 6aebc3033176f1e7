package files

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"

	"relevo.dev/relevo/agent/util/wait"
)

// maxFiles limits how many files of the directory are read.
const maxFiles = 500

// Timing of watching the directory.
const (
	settleTime = 100 * time.Millisecond // time without events before the directory is read: editors write in several steps
	pollEvery  = 30 * time.Second       // time between reads if the directory cannot be watched or does not exist
)

// content holds the text of each file by its path, and errors for those that cannot be read.
type content struct {
	texts  map[string][]byte
	faults []*Error
}

func (c content) equal(o content) bool {
	return maps.EqualFunc(c.texts, o.texts, bytes.Equal) && slices.EqualFunc(c.faults, o.faults, func(a, b *Error) bool { return *a == *b })
}

// read returns the content of a directory; a missing directory is empty.
func read(dir string) content {
	c := content{texts: map[string][]byte{}}
	all, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.faults = append(c.faults, &Error{File: dir, Msg: "cannot be read: " + reason(err)})
	}
	n := 0
	for _, d := range all {
		path := filepath.Join(dir, d.Name())
		form, hidden := formOf(d.Name())
		if strings.HasPrefix(d.Name(), ".") || form == nil && (d.IsDir() || isAside(d.Name())) {
			continue
		}
		if n++; n > maxFiles {
			c.faults = append(c.faults, &Error{File: dir, Msg: fmt.Sprintf("only the first %d files are read: remove some", maxFiles)})
			break
		}
		if form == nil {
			c.faults = append(c.faults, &Error{File: path, Msg: "is not read: the name of a file with services ends in .yaml, or in .service if it has the form of avahi-daemon"})
			continue
		}
		if hidden != "" && slices.ContainsFunc(all, func(o fs.DirEntry) bool { return o.Name() == hidden }) {
			c.faults = append(c.faults, &Error{File: path, Msg: "is not read, because " + hidden + " is there as well: remove one of them"})
			continue
		}
		text, err := readFile(path)
		switch {
		case errors.Is(err, fs.ErrNotExist): // removed in the meantime
		case err != nil:
			c.faults = append(c.faults, &Error{File: path, Msg: "cannot be read: " + reason(err)})
		default:
			c.texts[path] = text
		}
	}
	return c
}

func reason(err error) string {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		err = p.Err
	}
	return err.Error()
}

// readFile reads a small regular file. It never blocks, not even on a named pipe.
func readFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() {
		return nil, errors.New("it is not a regular file")
	}
	text, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err == nil && len(text) > maxSize {
		err = fmt.Errorf("it is larger than %d KiB", maxSize>>10)
	}
	return text, err
}

// watch calls changed with the content of a directory, at once and after every change, until ctx
// ends.
func watch(ctx context.Context, dir string, log *slog.Logger, changed func(content)) {
	last := read(dir)
	changed(last)
	look := func() {
		if c := read(dir); !c.equal(last) {
			last = c
			changed(c)
		}
	}
	for told := false; ctx.Err() == nil; {
		err := followEvents(ctx, dir, look)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !told {
			told = true
			log.Warn("cannot watch the folder of services: reading it every 30 s instead", "dir", dir, "err", err)
		}
		if !wait.For(ctx, pollEvery) {
			return
		}
		look()
	}
}

// followEvents calls look after every change in dir. It returns when the directory cannot be
// watched any more.
func followEvents(ctx context.Context, dir string, look func()) error {
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return err
	}
	defer w.Close()
	if err := w.Add(dir); err != nil {
		// If the directory does not exist yet, its parent reports when it is created.
		if !errors.Is(err, fs.ErrNotExist) || w.Add(filepath.Dir(dir)) != nil {
			return err
		}
		if _, err := os.Lstat(dir); err == nil { // it was created just before, and nobody reports that
			w.Close()
			return followEvents(ctx, dir, look)
		}
		for {
			select {
			case <-ctx.Done():
				return nil
			case err := <-w.Errors:
				return err
			case e := <-w.Events:
				if e.Name == dir && e.Has(fsnotify.Create) {
					w.Close()
					return followEvents(ctx, dir, look)
				}
			}
		}
	}
	look() // changes from before the watch
	t := time.NewTimer(0)
	t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-w.Errors:
			look()
			return err
		case e := <-w.Events:
			if e.Name == dir && (e.Has(fsnotify.Remove) || e.Has(fsnotify.Rename)) {
				look()
				return nil
			}
			t.Reset(settleTime)
		case <-t.C:
			look()
		}
	}
}
