package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// AddressUnit keeps the virtual IP on the last master after relevo has been removed. The unit belongs to no package,
// and needs no file of relevo.
const AddressUnit = "kubernetes-virtual-ip.service"

// UnitDir is the directory of that unit's file.
const UnitDir = "/etc/systemd/system"

// addressLine is the prefix of the unit's line that holds the address.
const addressLine = "Environment=ADDRESS="

// addressUnitText is the template of the unit. Its shell loop is a small version of package vip, for the reasons in
// vip/place.go: it adds the address only behind the interface's own address, and adds it again after a DHCP client has
// removed it or has put its own address behind it. `ip -brief` prints the name, the state and the addresses.
const addressUnitText = `# Written when relevo was removed: nodes and clients look for the Kubernetes API at this address.
# It stays behind the host's own address, since k3s and the kubelet take the first one for the node's.
# When the network settings of this host have the address, or nobody uses it any more:
#   sudo systemctl disable --now %[1]s
[Unit]
Description=The address of the Kubernetes API

[Service]
` + addressLine + `%[2]v
Environment=INTERFACE=%[3]s
ExecStart=/bin/sh -c 'while :; do \
  set -- $$(ip -brief -4 address show dev "$$INTERFACE" scope global); \
  if [ "$$3" = "$$ADDRESS/32" ] && [ -n "$$4" ]; then ip address del "$$ADDRESS/32" dev "$$INTERFACE" && continue; fi; \
  case "$$*" in *" $$ADDRESS/"*) ;; %[4]s) ip address add "$$ADDRESS/32" dev "$$INTERFACE" preferred_lft 0 noprefixroute;; esac; \
  sleep 2; \
done'
Restart=always

[Install]
WantedBy=multi-user.target
`

// WriteAddressUnit writes the file of [AddressUnit] into dir. That unit keeps the virtual IP ip on the interface ifname
// after relevo has been removed. mayBeOnlyAddress lets the unit add ip even while the interface has no other address.
func WriteAddressUnit(dir string, ip netip.Addr, ifname string, mayBeOnlyAddress bool) error {
	addWhen := "*/*" // a shell pattern: the interface has some address
	if mayBeOnlyAddress {
		addWhen = "*"
	}
	if err := durable.Replace(filepath.Join(dir, AddressUnit), fmt.Appendf(nil, addressUnitText, AddressUnit, ip, ifname, addWhen), 0o644); err != nil {
		return fmt.Errorf("write the unit that keeps the virtual IP: %w", err)
	}
	return nil
}

// KeptAddress returns the virtual IP that a removed installation of relevo has left on this host. It reads it from the
// file of [AddressUnit] in dir, and returns the zero Addr if there is no such file.
func KeptAddress(dir string) netip.Addr {
	text, _ := durable.ReadBounded(filepath.Join(dir, AddressUnit), 16<<10) // a file that cannot be read was not written by relevo
	for line := range strings.Lines(string(text)) {
		if value, found := strings.CutPrefix(line, addressLine); found {
			ip, _ := netip.ParseAddr(strings.TrimSpace(value))
			return ip
		}
	}
	return netip.Addr{}
}

// Systemd is the part of systemd that [TakeAddressBack] uses.
type Systemd interface {
	Stop(ctx context.Context, unit string) error
	Reload(ctx context.Context) error
}

// TakeAddressBack stops and deletes [AddressUnit], which has kept the virtual IP ip on this host since relevo was
// removed, because relevo manages ip again. The address stays on its interface. A unit for another address is left
// alone, since clients may still use that address.
func TakeAddressBack(ctx context.Context, manager Systemd, dir string, ip netip.Addr) error {
	if !ip.IsValid() || KeptAddress(dir) != ip {
		return nil
	}
	err := manager.Stop(ctx, AddressUnit)
	for _, path := range []string{filepath.Join(dir, "multi-user.target.wants", AddressUnit), filepath.Join(dir, AddressUnit)} {
		if err == nil {
			if err = os.Remove(path); errors.Is(err, fs.ErrNotExist) {
				err = nil
			}
		}
	}
	if err != nil {
		return fmt.Errorf("take the virtual IP back from %s, which would keep it on this host: %w; run `sudo systemctl disable --now %[1]s`, and delete its file in %[3]s", AddressUnit, err, dir)
	}
	return manager.Reload(ctx)
}
