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

// AddressUnit keeps the virtual IP on the last master. It belongs to no package and needs nothing of relevo.
const AddressUnit = "kubernetes-virtual-ip.service"

// UnitDir is where that unit lies.
const UnitDir = "/etc/systemd/system"

const addressLine = "Environment=ADDRESS="

// The loop does in small what package vip does, for the reasons in its place.go: the address is added
// only behind the interface's own, and again after a DHCP client has removed it or put its own behind it.
// `ip -brief` prints name, state and addresses.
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

// WriteAddressUnit writes the unit into dir. alone means that the interface may have no other address.
func WriteAddressUnit(dir string, ip netip.Addr, ifname string, alone bool) error {
	addWhen := "*/*"
	if alone {
		addWhen = "*"
	}
	if err := durable.Replace(filepath.Join(dir, AddressUnit), fmt.Appendf(nil, addressUnitText, AddressUnit, ip, ifname, addWhen), 0o644); err != nil {
		return fmt.Errorf("write the unit that keeps the virtual IP: %w", err)
	}
	return nil
}

// KeptAddress returns the address that the unit in dir keeps; invalid = there is none.
func KeptAddress(dir string) netip.Addr {
	text, _ := durable.ReadBounded(filepath.Join(dir, AddressUnit), 16<<10) // what cannot be read is not relevo's
	for line := range strings.Lines(string(text)) {
		if value, is := strings.CutPrefix(line, addressLine); is {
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

// TakeAddressBack removes the unit if it keeps ip, which moves with the master again. The address stays
// where it is. A unit for another address is left alone: clients may still use that.
func TakeAddressBack(ctx context.Context, m Systemd, dir string, ip netip.Addr) error {
	if !ip.IsValid() || KeptAddress(dir) != ip {
		return nil
	}
	err := m.Stop(ctx, AddressUnit)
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
	return m.Reload(ctx)
}
