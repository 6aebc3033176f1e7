// Package release gets the files of a release of k3s: from the web, from a directory, or from another board. It writes
// only into the directory that it is given, where a file has its name only once its sum is right.
package release

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	semver "k8s.io/apimachinery/pkg/util/version"

	"relevo.dev/relevo/agent/util/plaintext"
)

// Arch is an architecture, as k3s names it in its sums.
type Arch string

// Arches lists those that k3s is built for. arm is ARMv7.
var Arches = []Arch{"arm64", "arm", "amd64"}

// ArchOf returns the architecture for a name of the kernel, of Debian or of k3s; "" = there is no k3s for it.
func ArchOf(name string) Arch {
	switch strings.ToLower(name) {
	case "aarch64", "arm64":
		return "arm64"
	case "armv7l", "armv8l", "armhf", "arm":
		return "arm"
	case "x86_64", "amd64":
		return "amd64"
	}
	return ""
}

// Program returns the name of the program's file.
func (a Arch) Program() string {
	return map[Arch]string{"arm64": "k3s-arm64", "arm": "k3s-armhf", "amd64": "k3s"}[a]
}

// Sums returns the name of the file with the sums.
func (a Arch) Sums() string { return "sha256sum-" + string(a) + ".txt" }

// Images returns the names that the archive of images may have, the smallest first.
func (a Arch) Images() []string {
	tar := "k3s-airgap-images-" + string(a) + ".tar"
	return []string{tar + ".zst", tar + ".gz", tar}
}

// IsFile reports whether a release has a file of that name.
func IsFile(name string) bool {
	return slices.ContainsFunc(Arches, func(a Arch) bool { return name == a.Program() || name == a.Sums() || slices.Contains(a.Images(), name) })
}

var versionForm = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^v?(\d{1,3}\.\d{1,3}\.\d{1,3}(?:-rc\d{1,2})?)(?:(?:[-+_ ]|%2b)(k3s\d{1,2}))?$`)
})

// Version returns the version that a person means, such as v1.36.3+k3s1; "" = the text is none.
func Version(text string) string {
	m := versionForm().FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if m == nil {
		return ""
	}
	return "v" + m[1] + "+" + cmp.Or(m[2], "k3s1")
}

// IsVersion reports whether a text is a version as k3s writes it. Such a text is safe in a path.
func IsVersion(text string) bool { return text != "" && Version(text) == text }

// Versions lists the subdirectories that are named as versions, the oldest first.
func Versions(folder string) (names []string) {
	entries, _ := os.ReadDir(folder) // then it has none
	for _, e := range entries {
		if Version(e.Name()) != "" && !e.Type().IsRegular() {
			names = append(names, e.Name())
		}
	}
	slices.SortStableFunc(names, func(a, b string) int {
		x, errX := semver.ParseSemantic(Version(a))
		if errX != nil {
			return -1
		}
		order, _ := x.Compare(Version(b))
		return order
	})
	return names
}

// Store returns the directory in which a board keeps releases until they are installed.
func Store(dataDir string) string { return filepath.Join(dataDir, "k3s") }

// parseSums reads what sha256sum writes. It returns the sums in hex by the names of the files.
func parseSums(name string, text []byte) (map[string]string, error) {
	sums, n := map[string]string{}, 0
	for line := range bytes.Lines(plaintext.Decode(text)) {
		n++
		f := strings.Fields(strings.ToLower(string(line)))
		if len(f) == 0 || strings.HasPrefix(f[0], "#") {
			continue
		}
		if sum, err := hex.DecodeString(f[0]); err != nil || len(sum) != 32 || len(f) != 2 {
			return nil, fmt.Errorf("%s is no list of SHA-256 sums, in line %d: a web page may have come in its place", name, n)
		}
		file := path.Base(strings.TrimPrefix(f[1], "*"))
		if sums[file] != "" && sums[file] != f[0] {
			return nil, fmt.Errorf("%s has a second sum for %.60q, in line %d", name, file, n)
		}
		sums[file] = f[0]
	}
	return sums, nil
}
