package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestLargePacketsLost: status leads to the doctor, which names the cause at both ends of the path.
func TestLargePacketsLost(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		mtuOn := func(h *testcluster.Host) api.Finding {
			found := h.Doctor()
			i := slices.IndexFunc(found, func(f api.Finding) bool { return f.Check == "MTU" })
			if i < 0 {
				t.Fatalf("the doctor on %s: %+v", h.Name, found)
			}
			return found[i]
		}
		w.Net.DropLargePackets(n2.IP, true)
		if p, _ := n1.ProblemWith(api.CodeBoardSilent); p.Case != api.CaseAccepting || !strings.Contains(p.Do, "large packets") || strings.Contains(p.Do, "power") {
			t.Errorf("the status on the master: %+v", p)
		}
		if p, _ := n2.ProblemWith(api.CodeMasterSilent); !strings.HasPrefix(p.Do, "n1 is on") || !strings.Contains(p.Do, "counts as off: switch n1 on") {
			t.Errorf("the status on the standby: %+v", p)
		}
		for h, others := range map[*testcluster.Host]string{n1: "n2:", n2: "n1 and v3:"} {
			if f := mtuOn(h); f.Result != api.FindingWrong || !strings.Contains(f.What, "large packets get lost between this host and "+others) {
				t.Errorf("the doctor on %s: %+v", h.Name, f)
			}
		}
		w.Net.DropLargePackets(n2.IP, false)
		n1.ListsOnly()
		if f := mtuOn(n1); f.Result != api.FindingOK {
			t.Errorf("after the repair: %+v", f)
		}

		// The others need seconds to find its ports closed, so they are asked twice. The first answer counts.
		setFirewall(n1, true)
		if f := mtuOn(n1); f.Result != api.FindingOK {
			t.Errorf("with a slow answer: %+v", f)
		}
	})
}

// TestDoctorBlamesTheRightFirewall: the ports of the host that asks are open, so its firewall is not the one to change.
func TestDoctorBlamesTheRightFirewall(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.Net.SetFirewall(n2.IP+":7947", true)
		restartAnnounced(n2) // which ends its old connections
		var ports api.Finding
		w.Until(5*time.Minute, "n2 does not answer the doctor", func() bool {
			ports = findingOf(n1, "ports")
			return strings.Contains(ports.What, "n2 does not answer")
		})
		if ports.Do != "see `firewall`" {
			t.Errorf("the doctor on n1: %+v", ports)
		}
	})
}
