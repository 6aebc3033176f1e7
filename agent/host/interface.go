package host

import (
	"net/netip"

	"relevo.dev/relevo/avahi/lan"
)

// ChooseInterface returns the network interface of this host and the address at which others reach it; see
// [lan.Network.Own].
func ChooseInterface(name string, vip netip.Addr) (string, netip.Addr, error) {
	n, err := lan.Look()
	if err != nil {
		return "", netip.Addr{}, err
	}
	return n.Own(name, vip)
}
