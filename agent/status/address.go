package status

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// virtualIP returns the virtual IP that clients use, which is that of the master; nil = there is none. A
// master that does not answer had it as this host last heard. The configuration here may have a mistake.
func (in observations) virtualIP() *config.VIP {
	var own *config.VIP
	if in.candidate != nil {
		own = in.candidate.VIP
	}
	a := in.answers[in.view.Holder]
	if a.VIP == "" && own == nil && in.networkWithoutVIP() != "" { // no standby can replace the lost master
		for _, node := range in.answered() {
			if in.answers[node].VIP != "" {
				a = in.answers[node]
			}
		}
	}
	v := config.VIP{Port: a.VIPPort}
	at, err := netip.ParsePrefix(a.VIP)
	switch {
	case err == nil:
		v.Address = at
	case own != nil && a.VIP == "" && in.heardVIP.IsValid():
		v.Address = netip.PrefixFrom(in.heardVIP.Addr(), own.Address.Bits())
		v.Port = int(in.heardVIP.Port())
	default:
		return own
	}
	if own != nil {
		v.Interface = own.Interface
	}
	return &v
}

// address looks how the virtual IP is on this host; nil = it has none.
func (r *Reporter) address() *api.VIP {
	if r.host == nil {
		return nil
	}
	a := r.host.Address
	if a == nil {
		return nil
	}
	is, err := a.State()
	if err != nil {
		return nil
	}
	out := &api.VIP{Interface: is.Interface, Held: is.Held, Rival: is.Rival, Retained: is.Retained}
	for _, t := range a.Troubles() {
		if t.Outside.IsValid() {
			out.Outside = t.Outside.String()
		}
	}
	return out
}

// describeVIP describes the virtual IP; nil = there is none. Each member knows whether it has the address, and
// the holder of the term which other device answers for it.
func (in observations) describeVIP(s api.Status) *api.VIP {
	v := in.virtualIP()
	if v == nil {
		return nil
	}
	out := &api.VIP{Address: v.Address.String(), Interface: v.Interface, Held: s.Role == api.RoleMaster, Outside: in.networkWithoutVIP()}
	if own := in.answers[s.Node].Address; own != nil {
		out.Held = own.Held
		out.Interface = cmp.Or(own.Interface, v.Interface)
	}
	if last := in.answers[in.view.Holder].Address; last != nil {
		out.Retained = last.Retained
	}
	for _, node := range in.answered() {
		if its := in.answers[node].Address; its != nil && its.Retained && node != in.view.Holder {
			out.Borrower = node
		}
	}
	if s.Master == nil {
		return out
	}
	out.Holder = s.Master.Node
	serves := s.Master.State == api.MasterServes
	if its := in.answers[out.Holder].Address; its != nil {
		out.Rival = its.Rival
		out.Missing = serves && !its.Held
	}
	for _, node := range in.answered() {
		its := in.answers[node].Address
		holds := its != nil && its.Held && !its.Retained
		if serves && holds && node != out.Holder {
			out.Members = append(out.Members, node)
		}
	}
	return out
}

// addressProblem adds that a master serves without the virtual IP, and which other members have it.
func addressProblem(out *problemList, s api.Status) {
	if s.VIP != nil && len(s.VIP.Members) > 0 {
		names := strings.Join(s.VIP.Members, " and ")
		out.warn(api.CodeVIPTwice, boards(s.VIP.Members),
			names+" has the virtual IP, too, and is not the master",
			"clients may end up there",
			"on "+names+": `sudo systemctl restart relevo` takes the address off")
	}
	if s.VIP != nil && s.VIP.Missing {
		do := "`journalctl -u relevo` on " + s.VIP.Holder + " tells why"
		if s.Failover.Possible {
			do += "; `sudo relevo switchover` lets another host take over"
		}
		out.critical(api.CodeVIPMissing, about{Node: s.VIP.Holder},
			"the master "+s.VIP.Holder+" does not have the virtual IP, "+s.VIP.Address,
			"so clients do not find the API",
			do)
	}
}

// SeenVIP is what a host and its network show of the virtual IP.
type SeenVIP struct {
	IP    netip.Addr
	Here  bool   // an interface of this host has it
	Other string // hardware address of another device that answers for it; "" = none does
}

// Finding tells whether the virtual IP is where the status says that it belongs. s is nil if there is none,
// since the agent does not answer.
func (v SeenVIP) Finding(s *api.Status) api.Finding {
	finding := func(result, do, format string, args ...any) api.Finding {
		return api.Finding{Check: "virtual IP", Result: result, What: fmt.Sprintf(format, args...), Do: do}
	}
	const giveBack = "`sudo systemctl restart relevo`: the agent takes the address off when it starts"
	where := "no device answers for it"
	switch {
	case v.Here && v.Other != "":
		where = "this host has it, and " + v.Other + " answers for it too"
	case v.Here:
		where = "this host has it"
	case v.Other != "":
		where = v.Other + " answers for it"
	}
	if s == nil {
		return finding(api.FindingUnknown, "`sudo systemctl start relevo`, then run this again", "%s: %s, and without the agent it is not known which host should have it", v.IP, where)
	}
	switch m := s.Master; {
	case s.VIP != nil && s.VIP.Retained:
		return finding(api.FindingWarning, "`relevo status` tells what the cluster waits for", "the last master retains %s for other services than the API", v.IP)
	case s.VIP != nil && s.VIP.Borrower != "":
		return finding(api.FindingWarning, "`relevo status` tells what the cluster waits for", "no master answers for %s, so %s has borrowed it for other services than the API", v.IP, s.VIP.Borrower)
	case m == nil && v.Here:
		return finding(api.FindingWrong, giveBack, "there is no master, but this host has %s", v.IP)
	case m == nil && v.Other != "":
		return finding(api.FindingWrong, "give that device another address, or choose another virtual IP", "there is no master, but %s answers for %s", v.Other, v.IP)
	case m == nil && s.Term == 0:
		return finding(api.FindingOK, "", "%s is free: the first master takes it", v.IP)
	case m == nil:
		return finding(api.FindingWarning, "`relevo status` tells what the cluster waits for", "no host has %s, since there is no master", v.IP)
	case m.State == api.MasterUnknown:
		return finding(api.FindingWarning, "`relevo status` tells what happens next", "%s: %s; the master %s does not answer", v.IP, where, m.Node)
	case m.State != api.MasterServes:
		return finding(api.FindingWarning, "wait some seconds, then run this again", "%s: %s; the master %s is %s", v.IP, where, m.Node, m.State)
	case m.Node == s.Node && !v.Here:
		return finding(api.FindingWrong, "`journalctl -u relevo` tells why this host could not take it; the agent goes on trying", "this host is the master, but does not have %s: %s", v.IP, where)
	case m.Node == s.Node && v.Other != "":
		return finding(api.FindingWrong, "find that device and give it another address", "this master has %s, but %s also answers for it", v.IP, v.Other)
	case m.Node == s.Node:
		return finding(api.FindingOK, "", "this host is the master, and has %s", v.IP)
	case v.Here:
		return finding(api.FindingWrong, giveBack, "%s is the master, but this host has %s", m.Node, v.IP)
	case v.Other == "":
		return finding(api.FindingWarning, "check that both hosts are in the same network; `relevo doctor` on the master shows whether it has the address", "%s is the master, but no device answers for %s", m.Node, v.IP)
	}
	return finding(api.FindingOK, "", "%s is in use, as it should be while %s is the master", v.IP, s.Master.Node)
}
