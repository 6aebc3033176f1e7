package detect

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// linkDownSysctl is the setting that makes Linux skip the routes of an interface whose cable is pulled.
const linkDownSysctl = "ignore_routes_with_linkdown"

// DeadRoutes warns if a pulled cable could cut this host off although another interface is in the same network. A DHCP
// client removes the routes of an interface that has lost its link, but with a fixed address they may stay, and Linux
// keeps using them. Only the first such interface is reported, because one sysctl mends all.
func (n Network) DeadRoutes(root string) []api.Finding {
	ignoresDeadRoutes := func(ifname string) bool {
		return strings.TrimSpace(string(hostRoot(root).read(path.Join("proc/sys/net/ipv4/conf", ifname, linkDownSysctl)))) == "1"
	}
	all := append([]Network{n}, n.Beside...)
	for _, cable := range all { // each interface in turn is assumed to lose its cable
		spare := slices.IndexFunc(all, func(o Network) bool { return o.Interface != cable.Interface && o.Own.Masked() == cable.Own.Masked() })
		isDynamic := cable.Own.Addr().IsLinkLocalUnicast() || cable.InDHCP(cable.Own.Addr())
		if spare < 0 || isDynamic || Wireless(root, cable.Interface) || ignoresDeadRoutes("all") || ignoresDeadRoutes(cable.Interface) {
			continue
		}
		return []api.Finding{{Check: "cable", Result: api.FindingWarning,
			What: fmt.Sprintf("%s has a fixed address: if its cable is pulled, this host may be cut off although %s is in the same network", cable.Interface, all[spare].Interface),
			Do:   "`echo net.ipv4.conf.all." + linkDownSysctl + "=1 | sudo tee /etc/sysctl.d/relevo.conf; sudo sysctl --system`"}}
	}
	return nil
}
