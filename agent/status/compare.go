package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/wait"
)

// The checks of `relevo doctor` that need the other members.

// maxSkew is how far two clocks may differ before times mislead people.
const maxSkew = 10 * time.Second

// reached is the answer of one member to a [reachRequest].
type reached struct {
	node  string
	reply reachReply
	err   error
	asked time.Time
	took  time.Duration
	// onlySmall means that the member has answered in small packets, and not in ordinary ones.
	onlySmall bool
}

// askReach returns the answers of all other members that are alive, by name. It tries the lost ones too, since gossip
// needs large packets to find a member again.
func (r *Reporter) askReach(ctx context.Context) (answers []reached) {
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range r.cluster.KnownMembers() {
		if m.Node == r.node || m.Status == gossip.Left {
			continue
		}
		wg.Go(func() {
			x := r.askInAnyPackets(ctx, m.Node)
			if m.Status != gossip.Alive && !x.onlySmall {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answers = append(answers, x)
		})
	}
	wg.Wait()
	slices.SortStableFunc(answers, func(x, y reached) int { return cmp.Compare(x.node, y.node) })
	return answers
}

// smallPacketsAfter is how long an answer may take before the question is repeated in small packets.
const smallPacketsAfter = time.Second

// askInAnyPackets asks one member. From silence alone, a path that loses large packets cannot be told from a hung agent.
func (r *Reporter) askInAnyPackets(ctx context.Context, node string) reached {
	ask := func(ctx context.Context) reached {
		x := reached{node: node, asked: time.Now()}
		x.err = r.cluster.Port.PostJSON(ctx, node, PathReach, reachRequest{Pad: strings.Repeat("x", reachPad)}, &x.reply)
		x.took = time.Since(x.asked)
		return x
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var small reached
	var wg sync.WaitGroup
	wg.Go(func() {
		if wait.For(ctx, smallPacketsAfter) {
			small = ask(peer.InSmallPackets(ctx))
			_, refused := errors.AsType[*peer.StatusError](small.err)
			small.onlySmall = small.err == nil || refused
		}
	})
	ordinary := ask(ctx)
	cancel()
	wg.Wait()
	if errors.Is(ordinary.err, context.DeadlineExceeded) && small.onlySmall {
		return small
	}
	return ordinary
}

// clockSkew estimates how far the member's clock is off. far is set only if the duration of the call cannot explain
// that: the member may have read its clock at any moment of it.
func (x reached) clockSkew() (skew time.Duration, far bool) {
	skew = x.reply.Now.Sub(x.asked.Add(x.took / 2)).Abs()
	return skew, skew > maxSkew+x.took/2
}

// compareWithMembers checks the ports of this host, and what should be the same, or different, on all members.
func (r *Reporter) compareWithMembers(answers []reached, open string, k knocks) []api.Finding {
	var away, ports, mtus, clocks, copied, versions remarks
	var heard, silent, narrow, withoutID []string
	peerPort := r.cluster.Config.Peer.Port
	gossipPort := r.cluster.Config.Gossip.Port
	version := r.cluster.Version
	system := r.systemID()
	mtu := r.mtu()
	ahead := r.cluster.ClockAhead(r.node)
	if ahead != 0 {
		clocks.add("this host is %s the cluster's time", describeClockOffset(ahead))
	}
	if system == "" {
		withoutID = append(withoutID, r.node)
	}
	for _, x := range answers {
		if x.onlySmall {
			narrow = append(narrow, x.node)
		}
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
		if x.reply.System == "" {
			withoutID = append(withoutID, x.node)
		} else if system == x.reply.System {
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
	unheard := r.unheard(answers)
	silent = slices.DeleteFunc(silent, func(node string) bool { return k.silence[node] == filtered })
	off := slices.DeleteFunc(slices.Clone(silent), func(node string) bool { return k.silence[node] == accepting })
	switch {
	case len(ports) > 0:
	case len(silent) == 0: // any host that did not answer is behind a firewall
		open = "see `firewall`"
	case len(off) > 0:
		open = "check the power and the network of " + strings.Join(off, " and ")
	case len(narrow) > 0:
		open = "see `MTU`"
	default:
		open = areOn(silent) + ": `journalctl -u relevo` and `top` there tell whether the agent hangs, or the host is overloaded"
	}
	allOpen := fmt.Sprintf("%s reached this host at tcp %d, tcp %d and udp %d", others, peerPort, gossipPort, gossipPort)
	found := []api.Finding{slices.Concat(away, ports).finding("ports", api.FindingWrong, allOpen, "", open)}
	compared := []api.Finding{
		judgeMTU(mtus, narrow),
		clocks.finding("clocks", api.FindingWarning, "within "+maxSkew.String()+" of "+others, "",
			"set up a time server for the hosts: without it, the times in their journals mislead; the lease does not depend on them"),
		judgeMachineID(copied, withoutID),
		versions.finding("versions", api.FindingWarning, "all members have "+version, "this host has "+version+", ",
			"upgrade all to the same version soon: different versions are meant for the time of an upgrade only"),
	}
	for _, f := range compared {
		found = append(found, unlessUnheard(f, unheard))
	}
	return found
}

// unheard lists the other members that have not answered, also those that gossip has lost.
func (r *Reporter) unheard(answers []reached) (nodes []string) {
	for _, m := range r.cluster.KnownMembers() {
		answered := slices.ContainsFunc(answers, func(x reached) bool { return x.node == m.Node && x.err == nil })
		if !answered && m.Node != r.node && m.Status != gossip.Left {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// unlessUnheard returns the result of a check of all members, which is not ok while some have not answered.
func unlessUnheard(f api.Finding, unheard []string) api.Finding {
	if f.Result != api.FindingOK || len(unheard) == 0 {
		return f
	}
	return api.Finding{
		Check:  f.Check,
		Result: api.FindingUnknown,
		What:   "not checked with " + strings.Join(unheard, " and ") + ": no answer",
		Do:     "run `relevo doctor` again when `relevo members` shows all as alive, and `ports` is ok",
	}
}

// judgeMTU judges the size of packets. narrow are the members that only small ones reach.
func judgeMTU(differences remarks, narrow []string) api.Finding {
	if len(narrow) == 0 {
		return differences.finding("MTU", api.FindingWarning, "large messages arrive between this host and the others, and no member reports a different MTU", "",
			"set the same MTU on all of them: a frame that is too large for one is lost without an error")
	}
	what := "large packets get lost between this host and " + strings.Join(narrow, " and ") + ": only a call in small packets is answered"
	return api.Finding{
		Check:  "MTU",
		Result: api.FindingWrong,
		What:   strings.Join(slices.Concat([]string{what}, differences), "; "),
		Do: "correct the MTU of the switch, tunnel or adapter on the way, or lower it on all hosts. `ping -M do -s 1472 ADDRESS` tries 1500 bytes; " +
			"the largest size that is answered, plus 28, is the MTU of the path. `relevo members` has the addresses",
	}
}

func judgeMachineID(copied remarks, withoutID []string) api.Finding {
	if len(copied) == 0 && len(withoutID) > 0 {
		return api.Finding{
			Check:  "machine-id",
			Result: api.FindingUnknown,
			What:   "not compared: that of " + strings.Join(withoutID, " and ") + " cannot be read",
			Do:     "`sudo systemd-machine-id-setup` there creates /etc/machine-id",
		}
	}
	return copied.finding("machine-id", api.FindingWarning, "no other member has that of this host", "a card was copied after its first start: ",
		host.NewMachineIDAdvice+"; until then DHCP may give both the same address")
}

// checkMDNS reports which members do not see the announcement of this host.
func checkMDNS(answers []reached) api.Finding {
	var blind remarks
	var unheard []string
	seen := 0
	for _, x := range answers {
		switch {
		case x.err != nil:
			unheard = append(unheard, x.node)
		case x.reply.NoMDNS:
		case x.reply.MDNS:
			seen++
		default:
			blind.add("%s", x.node)
		}
	}
	if seen+len(blind)+len(unheard) == 0 {
		return api.Finding{Check: "mDNS", Result: api.FindingUnknown, What: "not checked: mDNS is off on all other members", Do: "`avahi-browse -t _relevo._tcp` on another host shows whether this one is seen"}
	}
	f := blind.finding("mDNS", api.FindingWarning, fmt.Sprintf("%d of %d members see the announcement of this host", seen, len(answers)), "the announcement of this host is not seen by ",
		"check whether a switch or an access point filters multicast (IGMP snooping, client isolation); known members find each other without it, but a new host needs `relevo join --address`")
	return unlessUnheard(f, unheard)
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
