package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
)

// longHold is the wait for a disk that a busy SD card does not explain.
const longHold = 30 * time.Second

// writeProblems adds what keeps a synchronous copy from protecting writes.
func writeProblems(out *problemList, s api.Status) {
	w := s.Writes
	if w == nil {
		return
	}
	if w.Held != nil {
		add := out.warn
		if w.Held.Seconds >= longHold.Seconds() {
			add = out.critical
		}
		add(api.CodeWritesHeld, about{Node: s.Master.Node}, "the API does not answer: writes wait for the disks",
			fmt.Sprintf("for %.0f s %s", w.Held.Seconds, w.Held.Why),
			"this ends when a disk answers; `relevo health` and `journalctl -k` show which is busy or fails. "+
				"`sudo relevo pause` lets the API answer without the disks, and a power cut may then lose writes")
	}
	if !w.Protected && w.Do != "" {
		out.warn(api.CodeWritesUnprotected, about{}, "writes are not protected: only the master has the last ones", w.Why, w.Do)
	}
	if !w.Flushed.IsZero() {
		out.warn(api.CodeFirewallFlushed, about{Node: s.Master.Node},
			"the firewall of "+s.Master.Node+" was flushed, and writes were not protected for a moment",
			"relevo has put its rule back; this warning ends after 10 minutes",
			"let that program spare the table `inet relevo_gate`: in /etc/nftables.conf, flush your own tables instead of `flush ruleset`")
	}
}

// adviseOnAbsentStandbys names the hosts to switch on if no standby answers. The master goes by gossip, and advises
// waiting for a dead standby that is still listed as alive.
func (in observations) adviseOnAbsentStandbys(all problemList, s api.Status) {
	i := slices.IndexFunc(all, func(p api.Problem) bool { return p.Code == api.CodeWritesUnprotected })
	off := in.lostCandidates()
	if i < 0 || len(s.Standbys) > 0 || len(off) == 0 || len(in.restarting) > 0 {
		return
	}
	all[i].Case = api.CaseOff
	all[i].Values.Other = boards(off).Node
	all[i].Do = "switch " + strings.Join(off, " or ") + " on, or start its agent"
}

// writeFindings tells the doctor the same, and proposes a synchronous copy.
func writeFindings(s api.Status) []api.Finding {
	f := api.Finding{Check: "writes", Result: api.FindingOK}
	var problems problemList
	writeProblems(&problems, s)
	switch {
	case s.Writes == nil:
		return nil
	case len(problems) > 0:
		f.Result = api.FindingWarning
		f.What = problems[0].What + "; " + problems[0].Why
		f.Do = problems[0].Do
	case s.Writes.Protected:
		f.What = "each write is confirmed by " + strings.Join(s.Writes.By, " and ") + " before it is acknowledged"
	case s.Writes.Synchronous:
		f.What = "only the master has the last writes: " + s.Writes.Why
	default:
		f.What = "a failover may lose the last writes; so that it loses none, on each candidate " + api.SetSynchronous
	}
	return []api.Finding{f}
}
