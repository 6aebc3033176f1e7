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
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}
	file := filepath.Join(cache, axeRelease+".js")
	const get = `[ ! -e "$1" ] || exit 0; d=$(mktemp -d "$1.XXXX"); trap 'rm -rf "$d"' EXIT; cd "$d"
npm pack --silent "$0"; tar xf ./*.tgz package/axe.min.js; mv package/axe.min.js "$1"`
	if text, err := exec.CommandContext(ctx, "sh", "-ec", get, axeRelease, file).CombinedOutput(); err != nil {
		return "", &SkipError{fmt.Sprintf("npm cannot get %s: %v\n%s", axeRelease, err, lastLines(string(text), 5))}
	}
	text, err := os.ReadFile(file)
	return string(text), err
}
