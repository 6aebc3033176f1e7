package status

import (
	"strings"

	"relevo.dev/relevo/agent/api"
)

// writeProblems adds what keeps a synchronous copy from protecting writes.
func writeProblems(out *problemList, s api.Status) {
	w := s.Writes
	if w == nil {
		return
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
