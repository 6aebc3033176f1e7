// Package release tests how a release is built: its version, its packages and its apt repository.
package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// Clone is a throw-away git repository with the files of the working tree in one commit, and with a keyring of its own.
// make builds there for this machine only, without compression.
type Clone struct {
	Dir string
	t   *testing.T
	env []string
}

// NewClone copies the files that match the pathspecs. The test must run two directories below the project's root.
func NewClone(t *testing.T, pathspecs string) *Clone {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(root, ".git")); err != nil {
		t.Skip("the sources are not a git checkout")
	}
	// The caller's variables must not lead git, make or gpg to the real repository, packages or keys.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return slices.ContainsFunc([]string{"GIT_", "MAKE", "APT", "DIST=", "VERSION=", "SOURCE_DATE_EPOCH="}, func(prefix string) bool {
			return strings.HasPrefix(v, prefix)
		})
	})
	env = append(env, "SOURCE="+root, "GNUPGHOME="+t.TempDir(), "GIT_CONFIG_GLOBAL=/dev/null", "LC_ALL=C",
		"COMPRESSION=none", "DEB_ARCHES="+runtime.GOARCH+":"+runtime.GOARCH+":")
	c := &Clone{Dir: t.TempDir(), t: t, env: env}
	c.Must(`git -c safe.directory="$SOURCE" -C "$SOURCE" ls-files -z --cached --others --exclude-standard -- ` + pathspecs + ` |
	tar -c -C "$SOURCE" --ignore-failed-read --null -T - | tar -x --no-same-owner
git init -q
git config user.name tests
git config user.email tests@localhost.invalid
git add -A
git commit -qm first`)
	return c
}

// GenerateKey makes a signing key that APT_KEY can name.
func (c *Clone) GenerateKey(name string) {
	c.t.Helper()
	c.t.Cleanup(func() { c.Must("gpgconf --kill gpg-agent") })
	c.Must(`chmod 700 "$GNUPGHOME"; gpg --batch --passphrase '' --quick-generate-key ` + name + `@localhost.invalid ed25519 sign never`)
}

// Must runs a bash script in the clone, and returns its output.
func (c *Clone) Must(script string) string {
	c.t.Helper()
	out, err := c.run(script)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// MustFail runs a bash script that has to fail and to print want.
func (c *Clone) MustFail(script, want string) {
	c.t.Helper()
	if out, err := c.run(script); err == nil || !strings.Contains(out, want) {
		c.t.Errorf("%s: got %v, want a failure with %q\n%s", script, err, want, out)
	}
}

func (c *Clone) run(script string) (string, error) {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = c.Dir
	cmd.Env = c.env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}
