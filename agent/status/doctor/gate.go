package doctor

import (
	"errors"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host/gate"
)

// judgeGate turns the result of gate.Probe into a finding. A standby would otherwise learn of a missing module only
// as the master.
func judgeGate(err error) api.Finding {
	const check = "kernel modules"
	switch {
	case err == nil:
		return api.Finding{Check: check, Result: api.FindingOK, What: "the kernel can hold the API's responses until standbys confirm"}
	case errors.Is(err, gate.ErrNotProbed):
		return api.Finding{Check: check, Result: api.FindingUnknown, What: err.Error(), Do: "run `relevo doctor` as root"}
	}
	return api.Finding{Check: check, Result: api.FindingWarning,
		What: "writes are not protected while this host is the master: " + err.Error(),
		Do:   "`sudo modprobe -a nf_tables nfnetlink_queue nft_queue tcp_diag` names the missing modules; reboot if the kernel was upgraded, or else install a kernel that has them"}
}
