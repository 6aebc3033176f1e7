package blocktrace

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

const (
	// event fires when the disk has the data, and before the writer learns of that. An event for a queued write could
	// be taken, and its block be read, while direct I/O is still on its way.
	event    = "block_rq_complete"
	eventDir = "events/block/" + event
	// bufferKB is the size of the buffer of each processor. On a Raspberry Pi one of them completes all requests.
	bufferKB   = "2048"
	sectorSize = 512
)

// instance is the directory of a tracefs instance.
type instance string

// path returns one of the instance's files.
func (i instance) path(name string) string { return filepath.Join(string(i), name) }

// create makes the instance, and has it record all requests to a disk but reads and flushes.
func (i instance) create(d disk) error {
	if err := os.Mkdir(string(i), 0o700); err != nil {
		return err
	}
	for _, setting := range [][2]string{
		{"buffer_size_kb", bufferKB},
		{"options/context-info", "0"}, // It has the name of a process, which any pod can choose.
		{eventDir + "/filter", fmt.Sprintf(`dev == %d && nr_sector > 0 && !(rwbs ~ "R*")`, d.whole)},
		{eventDir + "/enable", "1"},
		{"tracing_on", "1"},
	} {
		if err := os.WriteFile(i.path(setting[0]), []byte(setting[1]), 0); err != nil {
			return err
		}
	}
	return nil
}

// drain empties the buffers. It adds their events to count, the number of those read before, and fails unless that
// accounts for all that the kernel has seen. The count wraps as that of a 32-bit kernel does.
func (i instance) drain(count uint32) (mirror.Spans, uint32, error) {
	fd, err := unix.Open(i.path("trace_pipe"), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, 0, err
	}
	defer unix.Close(fd)
	var writes []mirror.Span
	lines := bufio.NewScanner(pipe(fd))
	for lines.Scan() {
		write, ok := parseEvent(lines.Text())
		if !ok || len(writes) > 32*maxSpans { // The disk may be faster than this loop.
			return nil, 0, errLost
		}
		writes = append(writes, write)
		count++
	}
	return union(nil, writes), count, errors.Join(lines.Err(), i.check(count))
}

// pipe reads a descriptor until it has no more. An os.File would wait.
type pipe int

func (p pipe) Read(b []byte) (int, error) {
	n, err := unix.Read(int(p), b)
	switch {
	case err == unix.EINTR:
		return 0, nil
	case err == unix.EAGAIN || n == 0:
		return 0, io.EOF
	}
	return max(0, n), err
}

// parseEvent returns the bytes of the disk in a line like "block_rq_complete: 179,0 WS () 2048 + 8 [0]".
func parseEvent(line string) (write mirror.Span, ok bool) {
	fields := strings.Fields(line)
	if len(fields) < 7 || fields[0] != event+":" || fields[5] != "+" {
		return write, false
	}
	const noSector = "18446744073709551615"
	if fields[2] == "N" && fields[4] == noSector { // A command to the drive, such as a SMART query, writes nothing.
		return write, true
	}
	first, firstErr := strconv.ParseUint(fields[4], 10, 52)
	sectors, sectorsErr := strconv.ParseUint(fields[6], 10, 32)
	write = mirror.Span{Start: int64(first) * sectorSize, End: int64(first+sectors) * sectorSize}
	return write, firstErr == nil && sectorsErr == nil
}

// check fails unless the trace is on, has lost nothing, and has delivered exactly count events. Another reader, or
// somebody who clears the buffer, changes that number.
func (i instance) check(count uint32) error {
	if readText(i.path("tracing_on")) != "1" || readText(i.path(eventDir+"/enable")) != "1" {
		return errLost
	}
	processors, err := os.ReadDir(i.path("per_cpu"))
	if err != nil {
		return err
	}
	for _, cpu := range processors {
		stats, err := os.ReadFile(i.path("per_cpu/" + cpu.Name() + "/stats"))
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(stats)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			switch name {
			case "overrun", "commit overrun", "dropped events":
				if value != "0" {
					return errLost
				}
			case "read events":
				read, _ := strconv.ParseInt(value, 10, 64) // On failure the count does not add up.
				count -= uint32(read)
			}
		}
	}
	if count != 0 {
		return errLost
	}
	return nil
}

// readText returns the content of one of the kernel's files, or "" if it cannot be read.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}
