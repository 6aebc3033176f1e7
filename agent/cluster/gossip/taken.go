package gossip

import (
	"errors"
	"fmt"
	"syscall"
)

// usualPort is the default of memberlist, and so the port of other programs that gossip with it.
const usualPort = 7946

// portAdvice tells what to do if err says that another program has the port; else it returns "".
func portAdvice(err error, port int) string {
	if !errors.Is(err, syscall.EADDRINUSE) {
		return ""
	}
	who, other := "another program has the port, perhaps a second agent", port-1
	if port == usualPort {
		who = "another program has the port: MetalLB's speaker and Docker swarm use it, too"
	}
	return fmt.Sprintf("; %s. `sudo ss -tulpn sport = :%d` names it. To give way, write a free port such as `port: %d` under `gossip:` in the configuration (`sudo relevo config show` names the files), "+
		"open it for tcp and udp in the firewall, and run `sudo systemctl restart relevo`; the other hosts may keep theirs", who, port, other)
}
