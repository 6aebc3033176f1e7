package ops

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/config"
)

// probeTimeout limits each attempt to connect to a lost host or to the virtual IP.
const probeTimeout = time.Second

// checkLostHosts tries to reach all lost hosts at once, and returns a finding for each.
func (h *Handler) checkLostHosts(ctx context.Context, lost []string) []api.Finding {
	findings := make([]api.Finding, len(lost))
	var wg sync.WaitGroup
	for i, node := range lost {
		wg.Go(func() { findings[i] = h.checkLostHost(ctx, node) })
	}
	wg.Wait()
	return findings
}

// checkLostHost returns an obstacle to a recovery unless the host has been missing for MinAbsence, and nothing accepts
// a connection at its last addresses.
func (h *Handler) checkLostHost(ctx context.Context, node string) api.Finding {
	since := h.cluster.StatusTimes.Since(node)
	absence := "missing since " + since.Local().Format(time.DateTime)
	if since.IsZero() {
		since = h.cluster.Started
		absence = "not seen since this agent started, at " + since.Local().Format(time.DateTime)
	}
	missingFor := time.Since(since).Round(time.Second)
	absence += fmt.Sprintf(", for %v", missingFor)
	switch answering, refusing := h.probeLastAddresses(ctx, node); {
	case answering != "":
		return obstacle(node, absence+", but something answers at "+answering,
			"if it is only cut off, repair the network; if it is to go, switch it off")
	case missingFor < MinAbsence:
		return obstacle(node, absence,
			fmt.Sprintf("wait: a host that reboots is back within minutes; a recovery is possible %v after it went missing", MinAbsence))
	case refusing != "":
		return api.Finding{
			Check:  node,
			Result: api.FindingWarning,
			What:   absence + "; a host is on at its last address, " + refusing,
			Do:     "continue only if that is another device, or a new system on that host",
		}
	}
	return api.Finding{Check: node, Result: api.FindingOK, What: absence + "; nothing answers where it was"}
}

// probeLastAddresses tries the ports of the agent and of the API at the last addresses of a lost host. It returns the
// first address and port that accepts a connection, and the last address that has refused one; "" = none.
func (h *Handler) probeLastAddresses(ctx context.Context, node string) (answering, refusing string) {
	ports := []int{h.cluster.Config.Peer.Port, h.cluster.Config.Gossip.Port}
	if candidate := h.cluster.Config.Candidate; candidate != nil {
		ports = append(ports, config.PortOf(candidate.ControlPlane.API.URL))
	}
	for _, addr := range h.lastAddresses(node) {
		for _, port := range ports {
			endpoint := net.JoinHostPort(addr, strconv.Itoa(port))
			switch err := h.cluster.ProbeTCP(ctx, endpoint, probeTimeout); {
			case err == nil:
				return endpoint, refusing
			case errors.Is(err, syscall.ECONNREFUSED):
				refusing = addr
			}
		}
	}
	return "", refusing
}

// lastAddresses returns where gossip and mDNS last saw a lost host, without the addresses that live members have now.
func (h *Handler) lastAddresses(node string) (addrs []string) {
	if addr, ok := h.cluster.Pool.Lookup(node); ok {
		addrs = append(addrs, addr)
	}
	for _, found := range h.cluster.Announcements.Found() {
		isNode := found.Type == cluster.AgentType && found.Name == node && found.Value(cluster.TextCluster) == h.cluster.Identity.ClusterID()
		if isNode && !slices.Contains(addrs, found.Addr.String()) {
			addrs = append(addrs, found.Addr.String())
		}
	}
	return slices.DeleteFunc(addrs, func(addr string) bool {
		isAliveThere := func(m gossip.Member) bool { return m.Addr == addr && m.Status == gossip.Alive }
		return addr == h.cluster.Addr.Load().String() || slices.ContainsFunc(h.cluster.Pool.Members(), isAliveThere)
	})
}

// checkVIP looks for another device with the virtual IP, which would be a master. hasVIP is false if the cluster has
// no virtual IP. atLastMaster is what the last master says of the address; nil = it does not answer.
func (h *Handler) checkVIP(ctx context.Context, atLastMaster *api.VIP) (_ api.Finding, hasVIP bool) {
	const check = "virtual IP"
	const remedy = "find that device: `ip neigh` shows its hardware address; if it is a master, switch it off first"
	if !h.cluster.VIP().IsValid() {
		return api.Finding{}, false
	}
	if endpoint := h.cluster.Endpoint(); endpoint != "" && h.cluster.ProbeTCP(ctx, endpoint, probeTimeout) == nil {
		return obstacle(check, "an API answers at "+endpoint, remedy), true
	}
	if atLastMaster != nil && atLastMaster.Retained { // it would have yielded to any other device
		what := "the last master retains " + h.cluster.VIP().String() + " without an API"
		return api.Finding{Check: check, Result: api.FindingOK, What: what}, true
	}
	if address := h.host.Address; address != nil {
		ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
		defer cancel()
		ownMAC, _ := address.HardwareAddr()
		switch owner, err := address.Owner(ctx); {
		case err != nil:
			return api.Finding{Check: check, Result: api.FindingWarning, What: "it is not known whether a device has it: " + err.Error()}, true
		case owner != nil && owner.String() != ownMAC.String():
			return obstacle(check, owner.String()+" answers for it", remedy), true
		}
	}
	return api.Finding{Check: check, Result: api.FindingOK, What: "nobody answers for " + h.cluster.VIP().String()}, true
}
