package hosts

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"runtime"
)

// LatestRelease is the only release that this version has to work beside.
const LatestRelease = "0.0.9"

// Releases maps released versions to their commits. This version has to read what each of them stored.
var Releases = map[string]string{
	"0.0.1": "87a51ce",
	"0.0.2": "5873bf5",
	"0.0.3": "c14b2752",
	"0.0.4": "7fe6fedd",
	"0.0.5": "92fd7414",
	"0.0.6": "b757c05c",
	"0.0.7": "2097766c",
	"0.0.8": "4cb968b5",
	"0.0.9": "20cc4167",
}

// releaseScript builds the commit $2 in the directory $1, as the version $3 for the architecture $4.
// It uses the Go of the tests, whose standard library is compiled already, and not the one that the release names.
const releaseScript = `git -C "$(git rev-parse --show-toplevel)" archive "$2" | tar -x -C "$1"
make -s -C "$1" deb VERSION="$3" SOURCE_DATE_EPOCH=0 DEB_ARCHES="$4:$4:" GOTOOLCHAIN=local COMPRESSION=none`

// ReleasedDeb returns the package of a release. It builds that from the repository's history at the first call on a
// machine. The error is a [*SkipError] if the history lacks the release.
func ReleasedDeb(ctx context.Context, out io.Writer, version string) (string, error) {
	commit := Releases[version]
	if text, err := exec.CommandContext(ctx, "git", "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		return "", &SkipError{fmt.Sprintf("%s is not in this copy of the repository, so its package cannot be built: %v %s", commit, err, text)}
	}
	dir, err := Cached(ctx, out, "release-"+commit, func(dir string) error {
		build := exec.CommandContext(ctx, "bash", "-ec", releaseScript, "bash", dir, commit, version, runtime.GOARCH)
		if text, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("%w\n%s", err, text)
		}
		return nil
	})
	return filepath.Join(dir, "dist", fmt.Sprintf("relevo_%s_%s.deb", version, runtime.GOARCH)), err
}
