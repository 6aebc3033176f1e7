package health

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// BootID returns the kernel's ID of the current boot. root is "/" except in tests.
func BootID(root string) (string, error) {
	id, err := os.ReadFile(filepath.Join(root, "/proc/sys/kernel/random/boot_id"))
	if err != nil {
		return "", fmt.Errorf("read the kernel's boot ID: %w", err)
	}
	return strings.TrimSpace(string(id)), nil
}
