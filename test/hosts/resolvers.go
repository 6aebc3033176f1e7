package hosts

import (
	"context"
	"io"
)

// resolversLayer adds programs that use relevo's names to the base image. None of them starts by itself.
var resolversLayer = layer{
	name: "resolvers", packages: []string{"bind9-dnsutils", "dnsmasq-base", "haproxy"},
	// systemd-resolved comes last, since it turns /etc/resolv.conf into a link that leads nowhere.
	script: `cat /etc/resolv.conf >"$root/etc/resolv.conf"; echo "deb $mirror ` + suite + ` main" >"$root/etc/apt/sources.list"
DEBIAN_FRONTEND=noninteractive chroot "$root" sh -ec 'apt-get update -q; apt-get install -y -q --no-install-recommends systemd-resolved; apt-get clean' >&2
rm -rf "$root"/var/lib/apt/lists/*; : >"$root/etc/apt/sources.list"
chroot "$root" systemctl disable --quiet haproxy.service systemd-resolved.service
rm "$root/etc/resolv.conf"; : >"$root/etc/resolv.conf"`,
}

const coreDNSRelease = "1.8.4"

// CoreDNS returns the path of that program, which comes from conda-forge as those of [Kubernetes] do.
func CoreDNS(ctx context.Context, out io.Writer) (string, error) {
	dir, err := fromCondaForge(ctx, out, "coredns-"+coreDNSRelease, "coredns="+coreDNSRelease)
	return dir + "/coredns", err
}
