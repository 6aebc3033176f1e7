package hosts

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// axeRelease is the checker of accessibility. Debian does not have it.
const axeRelease = "axe-core@4.14.1"

// EnsureBrowser installs Chromium, and returns the script of axe-core. The error is a [*SkipError] if one of them
// cannot be had.
func EnsureBrowser(ctx context.Context, out io.Writer) (axe string, err error) {
	if err := Install(ctx, out, map[string]string{"chromium": "chromium", "certutil": "libnss3-tools", "npm": "npm"}); err != nil {
		return "", err
	}
	dir, err := Cached(ctx, out, "axe-core", func(dir string) error {
		c := exec.CommandContext(ctx, "sh", "-ec", `npm pack --silent "$0"; tar xf ./*.tgz package/axe.min.js; rm ./*.tgz`, axeRelease)
		c.Dir = dir
		if _, err := output(c); err != nil {
			return &SkipError{fmt.Sprintf("npm cannot get %s: %v", axeRelease, err)}
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(dir, "package/axe.min.js"))
	return string(text), err
}
