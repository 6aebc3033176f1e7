package hosts

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
)

// exFATFiles maps Debian's packages to the one file that a host needs of each.
var exFATFiles = map[string]string{"exfat-fuse": "sbin/mount.exfat-fuse", "exfatprogs": "sbin/mkfs.exfat", "libfuse2": "lib/*/libfuse.so.2"}

// ExFAT returns the programs and the library with which a host uses exFAT, which the machine's kernel may lack.
func ExFAT(ctx context.Context, out io.Writer) (files []string, err error) {
	for pkg, pattern := range exFATFiles {
		bin, err := Unpacked(ctx, out, pkg)
		if err != nil {
			return nil, err
		}
		belowUsr, _ := filepath.Glob(filepath.Join(bin, "..", pattern)) // the patterns are right
		belowRoot, _ := filepath.Glob(filepath.Join(bin, "../..", pattern))
		found := append(belowUsr, belowRoot...)
		if len(found) == 0 {
			return nil, fmt.Errorf("the package %s has no %s", pkg, pattern)
		}
		files = append(files, found[0])
	}
	return files, nil
}

// MountExFAT formats a device of [Host.AddDisk] as exFAT, and mounts it with FUSE.
func (h *Host) MountExFAT(ctx context.Context, device, dir string) error {
	files, err := ExFAT(ctx, h.lab.opts.Out)
	if err != nil {
		return err
	}
	for _, file := range files {
		if err := h.CopyIn(ctx, file, "/root/"+filepath.Base(file), 0o755); err != nil {
			return err
		}
	}
	// The driver's process must outlive this command.
	_, err = h.Script(ctx, fmt.Sprintf(`[ -e /dev/fuse ] || mknod /dev/fuse c 10 229
/root/mkfs.exfat %s; mkdir -p %s
systemd-run -p Type=forking -E LD_LIBRARY_PATH=/root /root/mount.exfat-fuse %[1]s %[2]s`, device, dir))
	return err
}
