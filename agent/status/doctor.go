package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
)

// maxSkew is how far two clocks may differ before times mislead people.
const maxSkew = 10 * time.Second

// reached is the answer of one member to a [reachRequest].
type reached struct {
	node  string
	reply reachReply
	err   error
	asked time.Time
	took  time.Duration
}

// Doctor inspects this host, lets every other member try to reach it, and returns what they found.
func (r *Reporter) Doctor(ctx context.Context) (api.Doctor, error) {
	var in observations
	measured := false
	var wg sync.WaitGroup
	wg.Go(func() {
		limited, cancel := context.WithTimeout(ctx, reachWait-cluster.SummaryLimit)
		defer cancel()
		var inspection sync.WaitGroup
		inspection.Go(func() { r.parts.Readiness.InspectNow(limited) })
		measured = r.parts.Monitor.MeasureNow(limited)
		inspection.Wait()
		in = r.observe(ctx)
	})
	answers := r.askReach(ctx)
	wg.Wait()
	var d api.Doctor
	facts, _, _ := r.parts.Readiness.Programs()
	d.Findings = in.diagnose(merge(in), facts)
	if !measured {
		d.Findings = append(d.Findings, notMeasured(r.parts.Monitor.Latest().At))
	}
	d.Findings = append(d.Findings, r.agentFindings()...)
	d.Findings = append(d.Findings, r.networkFindings(ctx, in.knocks, answers)...)
	return d, nil
}

// agentFindings returns what the parts and features of this agent find.
func (r *Reporter) agentFindings() (out []api.Finding) {
	if err := r.cluster.Pool.Err(); err != nil {
		out = append(out, api.Finding{Check: "names", Result: api.FindingWrong, What: err.Error(), Do: renameAdvice})
	}
	out = append(out, r.leaseFindings()...)
	switch {
	case r.host == nil || r.cluster.Phase() != lease.Standby:
	case r.host.Hot != nil:
		out = append(out, describeHot(r.host.Hot.Hot()))
	case r.host.NotHot != "":
		out = append(out, describeHot(false, 0, r.host.NotHot))
	}
	if c := r.cluster.Live.Load().Candidate; c != nil {
		out = append(out, describePodFailover(c.PodFailover))
	}
	for _, f := range r.parts.Features.Findings {
		out = append(out, f.Findings()...)
	}
	return out
}

// networkFindings tells how the other members reach this host, and how they differ from it.
func (r *Reporter) networkFindings(ctx context.Context, k knocks, answers []reached) (out []api.Finding) {
	mdns := r.cluster.Config.MDNS.Backend != "off"
	if mdns {
		out = append(out, r.parts.Services.NeighbourFinding())
	}
	if f, ok := k.finding(); ok && (len(answers) == 0 || len(k.membersThatAre(filtered)) > 0) {
		out = append(out, f)
		if len(answers) == 0 {
			return out
		}
	}
	if len(answers) == 0 {
		out = append(out, api.Finding{
			Check:  "ports",
			Result: api.FindingUnknown,
			What:   "not tried: no other member is alive",
			Do:     "switch another host on, or add one with `sudo relevo token create`",
		})
		return out
	}
	_, open := r.portsAdvice(ctx)
	out = append(out, r.compareWithMembers(answers, open, k.membersThatAre(filtered))...)
	if mdns {
		out = append(out, checkMDNS(answers))
	}
	return out
}

// notMeasured tells that the conditions of this host are those of an earlier moment.
func notMeasured(last time.Time) api.Finding {
	f := api.Finding{
		Check:  "measurements",
		Result: api.FindingUnknown,
		What:   "this host was not measured yet",
		Do:     "run `relevo doctor` again; if this stays, `journalctl -k` tells whether a disk hangs",
	}
	if !last.IsZero() {
		f.What = "this host could not be measured in time: what is said of its disks, memory and units is from " + last.Format(time.TimeOnly)
	}
	return f
}

func describePodFailover(on bool) api.Finding {
	f := api.Finding{Check: "pod failover", Result: api.FindingOK, What: "pods of a lost host leave the endpoints within seconds, and those without data are replaced"}
	if !on {
		f.What = "Kubernetes sends requests to a lost host for about a minute, and replaces its pods after six; to cut both to seconds, " +
			"on each candidate write `pod_failover: true` under `candidate:` in relevo.yaml, then `sudo systemctl reload relevo`"
	}
	return f
}

// describeHot tells whether a takeover has to wait for the start of the API server.
func describeHot(hot bool, memory int64, why string) api.Finding {
	f := api.Finding{Check: "hot standby", Result: api.FindingOK}
	switch {
	case hot:
		f.What = fmt.Sprintf("the API server runs already, on the replica; it takes %d MB of memory", memory/1e6)
	case why == "":
		f.What = "the API server starts on the replica when that has been complete for half a minute"
	default:
		f.What = "a takeover has to start the API server first: " + why
	}
	return f
}

// askReach returns the answers of all other members that are alive, by name.
func (r *Reporter) askReach(ctx context.Context) (answers []reached) {
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	req := reachRequest{Pad: strings.Repeat("x", reachPad)}
	for _, m := range r.cluster.Pool.Members() {
		if m.Node == r.node || m.Status != gossip.Alive {
			continue
		}
		wg.Go(func() {
			x := reached{node: m.Node, asked: time.Now()}
			x.err = r.cluster.Port.PostJSON(ctx, m.Node, PathReach, req, &x.reply)
			x.took = time.Since(x.asked)
			mu.Lock()
			defer mu.Unlock()
			answers = append(answers, x)
		})
	}
	wg.Wait()
	slices.SortFunc(answers, func(x, y reached) int { return cmp.Compare(x.node, y.node) })
	return answers
}

// clockSkew estimates how far the member's clock is off. far is set only if the duration of the call cannot explain
// that: the member may have read its clock at any moment of it.
func (x reached) clockSkew() (skew time.Duration, far bool) {
	skew = x.reply.Now.Sub(x.asked.Add(x.took / 2)).Abs()
	return skew, skew > maxSkew+x.took/2
}

// compareWithMembers checks the ports of this host, and what should be the same, or different, on all members.
// firewalled are the members that are on, though they do not answer.
func (r *Reporter) compareWithMembers(answers []reached, open string, firewalled []string) []api.Finding {
	var away, ports, mtus, clocks, copied, versions remarks
	var heard, silent []string
	peerPort := r.cluster.Config.Peer.Port
	gossipPort := r.cluster.Config.Gossip.Port
	version := r.cluster.Version
	system := r.systemID()
	mtu := r.mtu()
	ahead := r.cluster.ClockAhead(r.node)
	if ahead != 0 {
		clocks.add("this host is %s the cluster's time", describeClockOffset(ahead))
	}
	for _, x := range answers {
		if x.err != nil {
			silent = append(silent, x.node)
			away.add("%s does not answer: %v", x.node, inWords(x.err))
			continue
		}
		heard = append(heard, x.node)
		ports.addClosedPort(x.node, "tcp", peerPort, x.reply.Peer)
		ports.addClosedPort(x.node, "tcp", gossipPort, x.reply.Gossip)
		ports.addClosedPort(x.node, "udp", gossipPort, x.reply.Packets)
		if len(x.reply.Pad) != reachPad {
			mtus.add("large messages from %s do not arrive whole", x.node)
		}
		if mtu > 0 && x.reply.MTU > 0 && mtu != x.reply.MTU {
			mtus.add("%d here, %d on %s", mtu, x.reply.MTU, x.node)
		}
		if skew, far := x.clockSkew(); far && ahead == 0 {
			clocks.add("%s is %v off", x.node, skew.Round(time.Second))
		}
		if system != "" && system == x.reply.System {
			copied.add("%s has the machine-id of this host", x.node)
		}
		if x.reply.Version != version {
			versions.add("%s has %.40s", x.node, x.reply.Version)
		}
	}
	others := fmt.Sprintf("%d others", len(heard))
	if len(heard) == 1 {
		others = heard[0]
	}
	open = "open them in the firewall of this host, and in any other on the way; " + open
	silent = slices.DeleteFunc(silent, func(node string) bool { return slices.Contains(firewalled, node) })
	if len(ports) == 0 && len(silent) > 0 {
		open = "check the power and the network of " + strings.Join(silent, " and ")
	}
	allOpen := fmt.Sprintf("%s reached this host at tcp %d, tcp %d and udp %d", others, peerPort, gossipPort, gossipPort)
	found := []api.Finding{slices.Concat(away, ports).finding("ports", api.FindingWrong, allOpen, "", open)}
	if len(heard) == 0 {
		return found
	}
	return append(found,
		mtus.finding("MTU", api.FindingWarning, "large messages arrive, and the MTU is the same on all members", "",
			"set the same MTU on all of them: a frame that is too large for one is lost without an error"),
		clocks.finding("clocks", api.FindingWarning, "within "+maxSkew.String()+" of "+others, "",
			"set up a time server for the hosts: without it, the times in their journals mislead; the lease does not depend on them"),
		copied.finding("machine-id", api.FindingWarning, "no other member has that of this host", "a card was copied after its first start: ",
			host.NewMachineIDAdvice+"; until then DHCP may give both the same address"),
		versions.finding("versions", api.FindingWarning, "all members have "+version, "this host has "+version+", ",
			"upgrade all to the same version soon: different versions are meant for the time of an upgrade only"))
}

// checkMDNS reports which members do not see the announcement of this host.
func checkMDNS(answers []reached) api.Finding {
	var blind remarks
	seen := 0
	for _, x := range answers {
		switch {
		case x.err != nil:
		case x.reply.MDNS || x.reply.NoMDNS:
			seen++
		default:
			blind.add("%s", x.node)
		}
	}
	return blind.finding("mDNS", api.FindingWarning, fmt.Sprintf("%d of %d members see the announcement of this host", seen, len(answers)), "the announcement of this host is not seen by ",
		"check whether a switch or an access point filters multicast (IGMP snooping, client isolation); known members find each other without it, but a new host needs `relevo join --address`")
}

// remarks collects what one check found wrong.
type remarks []string

func (r *remarks) add(format string, args ...any) { *r = append(*r, fmt.Sprintf(format, args...)) }

// addClosedPort adds why a member cannot reach a port, if it cannot.
func (r *remarks) addClosedPort(node, protocol string, port int, why string) {
	if why != "" {
		r.add("%s does not get in at %s %d: %.200s", node, protocol, port, why)
	}
}

// finding joins the remarks, after the text lead. Without any, the result is ok, with the text ok.
func (r remarks) finding(check, result, ok, lead, do string) api.Finding {
	if len(r) == 0 {
		return api.Finding{Check: check, Result: api.FindingOK, What: ok}
	}
	return api.Finding{Check: check, Result: result, What: lead + strings.Join(r, "; "), Do: do}
}
