package release

import (
	"os/exec"
	"strings"
	"testing"
)

const commit = "git commit -q --allow-empty -m next"

func need(t *testing.T, tools ...string) {
	t.Helper()
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("%s is not installed", tool)
		}
	}
}

func TestVersionOrder(t *testing.T) {
	need(t, "git", "make", "dpkg")
	c := NewClone(t, "Makefile go.mod test/tiers.mk packaging/version")
	const show = `make -s --eval 'show: ; @echo $(VERSION)' show`
	previous := "0.1.0~0"
	for _, step := range []struct{ script, want string }{
		{"git tag vendor-import", "0.1.0~1"},
		{commit, "0.1.0~2"},
		{"git tag v0.1.0-rc1", "0.1.0~rc1"},
		{commit + "; git tag v1.0.0-beta.2", "1.0.0~beta2"},
		{commit + "; git tag v1.0.0-rc9", "1.0.0~rc9"},
		{commit, "1.0.0~rc9+1"},
		{"git tag -am candidate v1.0.0-rc10", "1.0.0~rc10"},
		{"git tag v1.0.0", "1.0.0"},
		{commit, "1.0.0+1"},
		{"for i in {1..9}; do " + commit + "; done", "1.0.0+10"},
		{"git tag v1.0.1-rc1", "1.0.1~rc1"},
		{commit + "; git tag v1.10.0", "1.10.0"},
		{"git checkout -qb fix v1.0.0; git commit -q --allow-empty -m fix; git tag v1.9.0; git checkout -q -; git merge -qm merge fix", "1.10.0+2"},
	} {
		c.Must(step.script)
		if got := c.Must(show); got != step.want {
			t.Fatalf("after %s: got %q, want %s", step.script, got, step.want)
		}
		c.Must("dpkg --compare-versions " + previous + " lt " + step.want)
		previous = step.want
	}
	c.Must(`dpkg --compare-versions 0.1.0~99999 lt "$(packaging/version v0.1.0-alpha0)"`)

	for _, tag := range []string{"v2.0", "v2.0.0-1", "v2.0.0-fix", "v2.00.0", "v0.0.9"} {
		c.MustFail("git tag "+tag+"; "+show, "git tag -d "+tag)
		c.Must("make help; git tag -d " + tag)
	}
	c.MustFail("make deb VERSION=v2.0.0", "not a version")
	c.MustFail("make deb VERSION=2.0.0-rc1", "not a version")
	c.MustFail("make deb VERSION=", "not a version")

	for script, want := range map[string]string{
		`git clone -q --depth 1 "file://$PWD" shallow; cd shallow`:  "--unshallow",
		"git archive --prefix unpacked/ HEAD | tar -x; cd unpacked": "\n0.1.0~0",
	} {
		if got := c.Must(script + "; " + show); !strings.Contains(got, want) {
			t.Errorf("after %s: got %q, want %q in it", script, got, want)
		}
	}
}

// resolve has apt verify the repository with the keys in .cache/host, and plan the installation of all packages.
// It needs no root, and uses nothing of this machine's own apt state.
const resolve = `host=$PWD/.cache/host
rm -rf "$host/var"
mkdir -p "$host"/var/{lib/apt/lists,cache/apt/archives}/partial "$host"/etc/apt/{apt.conf,preferences}.d
printf 'Package: %s\nStatus: install ok installed\nVersion: 1\nArchitecture: all\n\n' adduser systemd >"$host/status"
sed -i "s|^Signed-By: /usr|Signed-By: $host/usr|" "$host/etc/apt/sources.list.d/relevo.sources"
export APT_CONFIG=$host/apt.conf
printf '%s "%s";\n' Dir "$host" Dir::State::status "$host/status" APT::Sandbox::User "$(id -un)" >"$APT_CONFIG"
apt-get update --error-on=any
apt-get install --simulate relevo-web relevo-apps relevo-cloudy relevo-archive-keyring`

// TestTaggedRepository packages an empty program, which takes no time to link. TestRepository installs the real one.
func TestTaggedRepository(t *testing.T) {
	need(t, "git", "make", "apt-get", "apt-ftparchive", "gpg", "gpg-agent", "gpgv")
	c := NewClone(t, "':!*.go' ':!*/testdata/*'")
	c.Must(`mkdir -p cmd/relevo .cache; echo 'package main; import _ "golang.org/x/sys/unix"; func main() {}' >cmd/relevo/main.go`)
	c.GenerateKey("old")
	c.GenerateKey("new")
	const makeApt = `make apt APT_URL="file:$PWD/apt" `
	wantOffered := func(version string) {
		t.Helper()
		if plan := c.Must(resolve); strings.Count(plan, " ("+version+" ") != 10 { // five packages, unpacked and configured
			t.Fatalf("apt does not install %s of each package:\n%s", version, plan)
		}
	}

	c.Must("git tag v1.0.0-rc1; " + makeApt + "-j2 deb APT_KEY=old; dpkg-deb -x apt/relevo-archive-keyring.deb .cache/host")
	wantOffered("1.0.0~rc1")
	c.Must(makeApt + "deb APT_KEY=old") // the second build has the same bytes
	c.MustFail(makeApt+"APT_KEY='old new'", "under the same version")
	c.Must("dpkg-deb -x dist/relevo_*.deb .cache/files; zgrep golang.org/x/sys@ .cache/files/usr/share/doc/relevo/third-party-notices.gz")

	c.Must("git tag v1.0.0; " + commit)
	c.MustFail(makeApt+"APT_KEY=old", "type `make deb`")
	c.MustFail(makeApt+"deb APT_KEY=new", "would reject the repository")
	c.MustFail(makeApt+"APT_KEY='old unknown'", "No secret key")
	wantOffered("1.0.0~rc1")
	c.Must(makeApt + "APT_KEY='new old'")
	wantOffered("1.0.0+1")

	c.Must(`mkdir bare; echo 'module bare.invalid' >bare/go.mod; echo 'package bare' >bare/bare.go
go mod edit -require bare.invalid@v0.0.0 -replace bare.invalid=./bare
echo 'package main; import _ "bare.invalid"' >cmd/relevo/bare.go`)
	c.MustFail("make deb", "cannot package bare.invalid@v0.0.0: no licence")
}

func TestNotices(t *testing.T) {
	output := func(name string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir = "../.."
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return string(out)
	}
	notices := output("packaging/notices")
	modules := output("go", "list", "-deps", "-f", "{{with .Module}}{{if .Version}}{{.Path}}@{{.Version}}:{{end}}{{end}}", "./cmd/relevo")
	for _, want := range append(strings.Fields(modules), "== go1.", "The Go Authors", "Mozilla Public License, version 2.0", ": NOTICE", "/third_party/forked/golang/LICENSE") {
		if !strings.Contains(notices, want) {
			t.Errorf("the notices lack %q", want)
		}
	}
}
