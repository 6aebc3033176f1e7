//go:build e2e

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/release"
)

// TestRepository uses what `make apt` builds in a tagged clone as docs/install.md says, through a change of the key.
func TestRepository(t *testing.T) {
	t.Parallel()
	ok(t, hosts.Install(t.Context(), os.Stderr, map[string]string{"apt-ftparchive": "apt-utils", "gpg": "gpg", "gpgv": "gpgv", "gpg-agent": "gpg-agent"}))
	const version = "1.0.0~rc1"
	const publish = "; make deb apt APT_URL=" + aptServer
	clone := release.NewClone(t, ".")
	dir := clone.Dir
	clone.GenerateKey("old")
	clone.GenerateKey("new")
	shell(t, `mkdir -p "$1/apt/pool"; cp "$2" "$1/apt/pool"`, dir, releasedDeb(t, hosts.LatestRelease))
	clone.Must("git tag v1.0.0-rc1" + publish + " APT_KEY=old")
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{})}
	hs, err := c.lab.AddHosts(t.Context(), "n1")
	ok(t, err)
	ok(t, c.lab.Boot(within(t, 2*time.Minute)))
	c.serveFolder(t, dir+"/apt")
	n := &node{hs[0]}
	n.must(t, `cd /root; rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*; curl -fLO `+aptServer+`/relevo-archive-keyring.deb
apt-get install -y ./relevo-archive-keyring.deb; apt-get update --error-on=any; apt-get install -y relevo=`+hosts.LatestRelease+`; relevo init --yes`)
	id := n.must(t, "md5sum /etc/relevo/gossip.key")
	n.must(t, "apt-get upgrade -y --with-new-pkgs; apt-get install -y --no-install-recommends relevo-web")
	n.waitPrints(t, "relevo status -o json", `"version": "`+version+`"`)
	if control := n.must(t, "apt-cache show relevo="+version); !strings.Contains(control, "Multi-Arch: foreign") || strings.Contains(control, "relevo.dev") {
		t.Errorf("the package says:\n%s", control)
	}
	upgradeTo := func(version string) {
		t.Helper()
		if out := n.must(t, "apt-get update --error-on=any 2>&1"); strings.Contains(out, "W: ") {
			t.Errorf("apt warns:\n%s", out)
		}
		n.must(t, "apt-get upgrade -y")
		n.waitPrints(t, "relevo status -o json", `"version": "`+version+`"`)
	}
	clone.Must("git tag v1.0.0" + publish + " APT_KEY='new old'")
	upgradeTo("1.0.0")
	clone.Must("git commit --allow-empty -m next; rm apt/pool/*~rc1_*" + publish + " APT_KEY=new")
	upgradeTo("1.0.0+1")
	clone.Must("tar -cf release.tar apt packaging/apt/try")
	if now := n.must(t, "md5sum /etc/relevo/gossip.key"); now != id {
		t.Error("the upgrade has changed the key")
	}
	n.must(t, `apt-get remove -y relevo; test ! -e /usr/bin/relevo -a -e /etc/relevo/relevo.yaml
apt-get purge -y relevo relevo-web; test ! -e /etc/relevo -a ! -e /etc/kernel/postinst.d/relevo
apt-get install -y relevo; relevo init --yes; systemctl is-active relevo`)

	shell(t, `sed -i 's/^Label: relevo/Label: other/' "$1/apt/dists/stable/InRelease"`, dir)
	n.fails(t, "apt-get update --error-on=any", "signature")
	n.must(t, "apt-get purge -y relevo-archive-keyring; apt-get update --error-on=any")

	// The release workflow runs this before it publishes.
	const try = "cd /srv; packaging/apt/try apt 1.0.0+1"
	ok(t, n.CopyIn(stepContext(t), dir+"/release.tar", "/srv/release.tar", 0o644))
	n.fails(t, "tar -C /srv -xf /srv/release.tar; "+try, "use a host without relevo")
	n.must(t, "apt-get purge -y relevo; "+try)
}
