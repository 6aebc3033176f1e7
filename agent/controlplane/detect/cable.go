package detect

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// linkDown is the setting that makes Linux skip the routes of an interface whose cable is pulled.
const linkDown = "ignore_routes_with_linkdown"

// DeadRoutes warns of the first cable with a fixed address that another interface cannot stand in for, although it is
// in the same network. A DHCP client removes the routes of a pulled cable; with a fixed address they may stay.
// One setting mends all cables.
func (n Network) DeadRoutes(root string) []api.Finding {
	skips := func(ifname string) bool {
		return strings.TrimSpace(string(hostRoot(root).read(path.Join("proc/sys/net/ipv4/conf", ifname, linkDown)))) == "1"
	}
	all := append([]Network{n}, n.Beside...)
	for _, cable := range all {
		i := slices.IndexFunc(all, func(o Network) bool { return o.Interface != cable.Interface && o.Own.Masked() == cable.Own.Masked() })
		if i < 0 || cable.Own.Addr().IsLinkLocalUnicast() || cable.InDHCP(cable.Own.Addr()) || Wireless(root, cable.Interface) || skips("all") || skips(cable.Interface) {
			continue
		}
		return []api.Finding{{Check: "cable", Result: api.FindingWarning,
			What: fmt.Sprintf("%s has a fixed address: if its cable is pulled, this host may be cut off although %s is in the same network", cable.Interface, all[i].Interface),
			Do:   "`echo net.ipv4.conf.all." + linkDown + "=1 | sudo tee /etc/sysctl.d/relevo.conf; sudo sysctl --system`"}}
	}
	return nil
}
