//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestRepository uses what `make apt` builds as docs/install.md says.
func TestRepository(t *testing.T) {
	t.Parallel()
	ok(t, hosts.Install(t.Context(), os.Stderr, map[string]string{"apt-ftparchive": "apt-utils", "gpg": "gpg", "gpg-agent": "gpg-agent"}))
	dir := t.TempDir()
	shell(t, `export GNUPGHOME=$(mktemp -d); trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
gpg --batch --passphrase '' --quick-generate-key tests@localhost.invalid ed25519 sign
cp -r "$2" "$1/dist"; mkdir -p "$1/apt/pool"; cp "$3" "$1/apt/pool"
make -C ../.. apt VERSION="$4" DIST="$1/dist" APT="$1/apt" APT_KEY=tests@localhost.invalid APT_URL="$5"`,
		dir, filepath.Dir(debFile(t, version)), releasedDeb(t, "0.0.2"), version, aptServer)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{})}
	hs, err := c.lab.AddHosts(t.Context(), "n1")
	ok(t, err)
	ok(t, c.lab.Boot(within(t, 2*time.Minute)))
	c.serveFolder(t, dir+"/apt")
	n := &node{hs[0]}
	n.must(t, `cd /root; rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*; curl -fLO `+aptServer+`/relevo-archive-keyring.deb
apt-get install -y ./relevo-archive-keyring.deb; apt-get update --error-on=any; apt-get install -y relevo=0.0.2; relevo init --yes`)
	id := n.must(t, "md5sum /etc/relevo/gossip.key")
	n.must(t, "apt-get upgrade -y --with-new-pkgs; apt-get install -y --no-install-recommends relevo-web")
	n.waitPrints(t, "relevo status -o json", `"version": "`+version+`"`)
	if control := n.must(t, "apt-cache show relevo="+version); !strings.Contains(control, "Multi-Arch: foreign") || strings.Contains(control, "relevo.dev") {
		t.Errorf("the package says:\n%s", control)
	}
	if now := n.must(t, "md5sum /etc/relevo/gossip.key"); now != id {
		t.Error("the upgrade has changed the key")
	}
	n.must(t, `apt-get remove -y relevo; test ! -e /usr/bin/relevo -a -e /etc/relevo/relevo.yaml
apt-get purge -y relevo relevo-web; test ! -e /etc/relevo -a ! -e /etc/kernel/postinst.d/relevo
apt-get install -y relevo; relevo init --yes; systemctl is-active relevo`)

	shell(t, `sed -i 's/^Label: relevo/Label: other/' "$1/apt/dists/stable/InRelease"`, dir)
	n.fails(t, "apt-get update --error-on=any", "BADSIG")
	n.must(t, "apt-get purge -y relevo-archive-keyring; apt-get update --error-on=any")
}
