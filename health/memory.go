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
		return orMissing(err, errNoMeminfo)
	}
	return parseMeminfo(b, r)
}

// MemoryTotal returns the size of the memory in bytes. root is "/" except in tests.
func MemoryTotal(root string) (int64, error) {
	r, err := readMeminfo(root)
	return int64(r.MemoryTotal.v), err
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
	return int64(r.MemoryAvailable.v), nil
}

func readMeminfo(root string) (*Report, error) {
	r := &Report{}
	text, err := os.ReadFile(filepath.Join(root, "/proc/meminfo"))
	if err != nil {
		return r, err
	}
	return r, parseMeminfo(text, r)
}

func parseMeminfo(b []byte, r *Report) error {
	var total, available, swap, swapFree Value
	for len(b) > 0 {
		var l []byte
		l, b = line(b)
		key, rest := field(l)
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
		var kib [1]float64
		if numbers(rest, kib[:]) == 1 {
			*to = Of(kib[0] * 1024)
		}
	}
	if all, ok := total.Get(); !ok || all == 0 {
		return errBadMeminfo
	}
	r.MemoryTotal = total
	if available.v <= total.v {
		r.MemoryAvailable = available
	}
	if swap.known && swapFree.known && swapFree.v <= swap.v {
		r.SwapTotal, r.SwapUsed = swap, Of(swap.v-swapFree.v)
	}
	return nil
}
