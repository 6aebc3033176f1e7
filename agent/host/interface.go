package host

import (
	"net/netip"

	"relevo.dev/relevo/avahi/lan"
)

// ChooseInterface returns the network interface of this host and the address at which others reach it; see
// [lan.Network.Own].
func ChooseInterface(name string, vip netip.Addr) (string, netip.Addr, error) {
	network, err := lan.Look()
	if err != nil {
		return "", netip.Addr{}, err
	}
	return network.Own(name, vip)
}
