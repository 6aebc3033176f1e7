package doctor

import (
	"errors"
	"regexp"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/util/durable"
)

// judgeGate turns the result of gate.Probe into a finding. A standby would otherwise learn of a missing module only
// as the master.
func judgeGate(err error) api.Finding {
	const check = "kernel modules"
	switch {
	case err == nil:
		return api.Finding{Check: check, Result: api.FindingOK, What: "the kernel can hold the API's responses until standbys confirm"}
	case errors.Is(err, gate.ErrNotProbed):
		return needsRoot(check, err)
	}
	return api.Finding{
		Check:  check,
		Result: api.FindingWarning,
		What:   "writes are not protected while this host is the master: " + err.Error(),
		Do:     "`sudo modprobe -a nf_tables nfnetlink_queue nft_queue tcp_diag` names the missing modules; reboot if the kernel was upgraded, or else install a kernel that has them",
	}
}

// judgeKernelFence turns the result of gate.ProbeFence into a finding.
func judgeKernelFence(err error) api.Finding {
	const check = "kernel fence"
	switch {
	case err == nil:
		return api.Finding{Check: check, Result: api.FindingOK, What: "the kernel can silence the API and the virtual IP when the lease ends"}
	case errors.Is(err, gate.ErrNotProbed):
		return needsRoot(check, err)
	}
	return api.Finding{
		Check:  check,
		Result: api.FindingWarning,
		What:   "the kernel cannot end the lease, so fencing depends on stopping the units, which a stalled disk can delay: " + err.Error(),
		Do:     "try `sudo modprobe nf_tables`; reboot if the kernel was upgraded, or else install a kernel with CONFIG_NF_TABLES_INET and CONFIG_NF_TABLES_ARP",
	}
}

// checkSavedRules warns of a firewall that was saved together with relevo's tables.
func checkSavedRules(path string) []api.Finding {
	text, _ := durable.ReadBounded(path, 16<<20) // most hosts have no such file
	if !regexp.MustCompile(`(?m)^\s*table\s+\w+\s+relevo_`).Match(text) {
		return nil
	}
	return []api.Finding{{Check: "saved firewall", Result: api.FindingWarning,
		What: path + " contains relevo's tables, which silence the API when they are loaded and no agent runs",
		Do:   "delete the tables relevo_* from " + path}}
}
