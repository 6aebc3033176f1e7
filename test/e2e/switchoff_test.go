//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const (
	// switchOffFor exceeds Kubernetes' grace period, and ends while the silent control plane still waits.
	switchOffFor = 55 * time.Second
	// kubeletLateBy is how much later the worker's kubelet reaches the API. Otherwise it races the controller.
	kubeletLateBy = 25 * time.Second
	// gracePeriod is that of Kubernetes, with a pass of its controller.
	gracePeriod = 55 * time.Second
)

// TestSwitchOff switches the network off for about a minute. No Node may be blamed for that. Release 7 is the control.
func TestSwitchOff(t *testing.T) {
	t.Parallel()
	debFile(t, version) // The compiler must not take the processors from running hosts.
	l := deployLANLab(t, releasedDeb(t, "0.0.7"), hosts.Options{})
	l.each(t, "sed -i '/^lease_ttl:/d' /etc/relevo/relevo.yaml")
	for _, n := range l.nodes {
		n.must(t, "systemctl restart relevo")
		l.waitHealed()
	}
	l.part("release 7", func(t *testing.T, master *node) {
		if len(l.switchOff(t, master)) == 0 {
			t.Error("no Node has turned not ready, so this test proves nothing")
		}
		l.waitPodsReady()
	})
	l.upgradeStopped(t)
	l.waitHealed()
	l.part("now", func(t *testing.T, master *node) {
		if blamed := l.switchOff(t, master); len(blamed) > 0 {
			t.Errorf("these Nodes have turned not ready: %v", blamed)
		}
		l.auditLAN(steadyLimit)
		t.Log(master.must(t, "journalctl --unit relevo | grep 'grace period'"))
	})
}

// switchOff returns the Nodes whose condition Ready has changed. The LAN client keeps only the outages after the return.
func (l *lanLab) switchOff(t *testing.T, master *node) (blamed []string) {
	const process = "systemctl show -P MainPID " + hosts.K3sUnit
	processBefore := master.must(t, process)
	before := l.readySince(t)
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	worker := l.nodes[2]
	worker.must(t, fmt.Sprintf("nft 'table ip late { chain c { type filter hook output priority 0; tcp dport %d drop; }; }'", hosts.APIPort))
	l.sleep(t, switchOffFor)
	setCables(t, (*hosts.Host).LinkUp, l.nodes...)
	l.waitAnswers()
	l.lan.Take()
	l.sleep(t, kubeletLateBy)
	worker.must(t, "nft delete table ip late")
	l.sleep(t, gracePeriod-kubeletLateBy)
	if master.must(t, process) != processBefore {
		t.Fatal("the control plane did not resume, so this test proves nothing")
	}
	for name, since := range l.readySince(t) {
		if !since.Equal(before[name]) {
			blamed = append(blamed, name)
		}
	}
	slices.Sort(blamed)
	t.Logf("Nodes that turned not ready: %v", blamed)
	return blamed
}

func (l *lanLab) readySince(t *testing.T) map[string]time.Time {
	var list struct{ Items []kube.APINode }
	ok(t, json.Unmarshal([]byte(l.kubeDo(t, http.MethodGet, "/api/v1/nodes", "")), &list))
	since := map[string]time.Time{}
	for _, n := range list.Items {
		for _, condition := range n.Status.Conditions {
			if condition.Type == "Ready" {
				since[n.Name] = condition.LastChange
			}
		}
	}
	return since
}
