package storage

import (
	"fmt"

	"github.com/shirou/gopsutil/v3/disk"
)

// Space returns the free and the total bytes of the file system that dir is on. Blocks reserved for root are not free.
func Space(dir string) (free, total uint64, err error) {
	usage, err := disk.Usage(dir)
	if err != nil {
		return 0, 0, fmt.Errorf("check the space in %s: %w", dir, err)
	}
	return usage.Free, usage.Total, nil
}
