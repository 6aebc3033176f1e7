package health

import (
	"context"
	"errors"
	"os"
	"path/filepath"
)

var (
	errNoMeminfo  = errors.New("there is no /proc/meminfo")
	errBadMeminfo = errors.New("/proc/meminfo has no MemTotal")
)

func (m *Monitor) collectMemory(_ context.Context, r *Report) error {
	b, err := m.files.read("/proc/meminfo")
	if err != nil {
		return replaceNotExist(err, errNoMeminfo)
	}
	return parseMeminfo(b, r)
}

// MemoryTotal returns the size of the memory in bytes. root is "/" except in tests.
func MemoryTotal(root string) (int64, error) {
	r, err := readMeminfo(root)
	return int64(r.MemoryTotal.number), err
}

// MemoryAvailable returns how many bytes the kernel can provide without swapping.
func MemoryAvailable() (int64, error) {
	r, err := readMeminfo("/")
	if err != nil {
		return 0, err
	}
	if !r.MemoryAvailable.known {
		return 0, errors.New("/proc/meminfo has no valid MemAvailable")
	}
	return int64(r.MemoryAvailable.number), nil
}

func readMeminfo(root string) (*Report, error) {
	r := &Report{}
	text, err := os.ReadFile(filepath.Join(root, "/proc/meminfo"))
	if err != nil {
		return r, err
	}
	return r, parseMeminfo(text, r)
}

// parseMeminfo sets the memory and swap values of r from /proc/meminfo. Values that contradict each other stay unknown.
func parseMeminfo(text []byte, r *Report) error {
	var total, available, swap, swapFree Value
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		key, rest := cutField(line)
		var to *Value
		switch string(key) {
		case "MemTotal:":
			to = &total
		case "MemAvailable:":
			to = &available
		case "SwapTotal:":
			to = &swap
		case "SwapFree:":
			to = &swapFree
		default:
			continue
		}
		if kib, ok := parseFirstNumber(rest); ok {
			*to = Of(kib * 1024)
		}
	}
	if !total.known || total.number == 0 {
		return errBadMeminfo
	}
	r.MemoryTotal = total
	if available.number <= total.number {
		r.MemoryAvailable = available
	}
	if swap.known && swapFree.known && swapFree.number <= swap.number {
		r.SwapTotal = swap
		r.SwapUsed = Of(swap.number - swapFree.number)
	}
	return nil
}
