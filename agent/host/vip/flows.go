package vip

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// The kernel decides at the first packet of a flow whether to translate it, and connection tracking keeps that decision
// for as long as packets follow. The rules for a NodePort or a hostPort apply only to this host's own addresses. So a
// UDP flow that began while another host had the virtual IP never reaches a pod once the address is here. And a pod's
// flow that began while the address was here leaves without masquerading once it is gone.

// trackedFlowsFile exists only while the kernel has connection tracking.
const trackedFlowsFile = "/proc/sys/net/netfilter/nf_conntrack_count"

// runFlowCleanup deletes the stale flows each time that the address has come to this host or left it, until ctx ends.
// Nothing waits for it, since a busy node has many flows to read.
func (a *Address) runFlowCleanup(ctx context.Context) {
	for wait.On(ctx, a.cameOrLeft) {
		deleted, err := deleteStaleFlows(a.IP().AsSlice())
		if err != nil {
			a.cfg.Log.Warn("a program on this host that was sending UDP to the virtual IP may not reach it; `sudo conntrack -D -d "+a.IP().String()+"` mends that", "err", err)
		} else if deleted > 0 {
			a.cfg.Log.Info("stale flows to the virtual IP deleted from connection tracking", "ip", a.IP().String(), "flows", deleted)
		}
	}
}

// deleteStaleFlows deletes the stale flows to virtualIP, and returns their number. It asks nothing of a kernel that
// tracks no flow, because the request would make it load the modules for that.
func deleteStaleFlows(virtualIP net.IP) (deleted uint, err error) {
	if count, err := os.ReadFile(trackedFlowsFile); err != nil || strings.TrimSpace(string(count)) == "0" {
		return 0, nil
	}
	deleted, err = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, staleFlows{virtualIP})
	if err != nil {
		return deleted, fmt.Errorf("delete the flows to %v from connection tracking: %w", virtualIP, err)
	}
	return deleted, nil
}

// staleFlows selects the flows for which the kernel has to decide again after the address has come or left.
type staleFlows struct{ virtualIP net.IP }

// MatchConntrackFlow reports whether flow leads to the virtual IP with its destination untranslated. A translated flow
// still reaches its pod, and might get another one if it were deleted. TCP counts only until the first answer: an
// established connection ends with a reset, which needs its entry to get back to a pod.
func (s staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	untranslated := flow.Reverse.SrcIP.Equal(s.virtualIP) && flow.Reverse.SrcPort == flow.Forward.DstPort
	if !flow.Forward.DstIP.Equal(s.virtualIP) || !untranslated {
		return false
	}
	if tcp, ok := flow.ProtoInfo.(*netlink.ProtoInfoTCP); ok {
		return tcp.State == nl.TCP_CONNTRACK_SYN_SENT
	}
	return flow.Forward.Protocol == unix.IPPROTO_UDP
}
