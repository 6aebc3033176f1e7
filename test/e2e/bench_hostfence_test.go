//go:build e2e && bench

package e2e

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// hostFence measures a Deployment on a file server, since Kubernetes alone never replaces the pod of a StatefulSet.
func (b *bench) hostFence(p func(string, ...any)) {
	var alone, standby, master time.Duration
	b.t.Run("host fence", func(t *testing.T) {
		l := newFenceLab(t, slowBoards(), 6*time.Second, "deployments")
		l.waitForecast(t, "diary", api.OutcomeEvicted)
		l.voter().repeat(t, "workloads protect diary --fence --yes", whileVolumeIsBusy, whileHostIsAway)
		l.waitDiaryArmed(t)
		standby = l.cutDiary(t, false)
		master = l.cutDiary(t, true)
		l.voter().repeat(t, "workloads protect diary --fence=false --yes", whileVolumeIsBusy, whileHostIsAway)
		for _, n := range l.nodes[:3] {
			n.must(t, "sed -i 's/pod_failover: true/pod_failover: false/' /etc/relevo/relevo.yaml; systemctl reload relevo")
		}
		alone = l.cutDiary(t, false)
	})
	p("| the lost host | seconds | of Kubernetes alone |\n|---|---|---|")
	p("| a standby, Kubernetes alone | %.0f | |", alone.Seconds())
	p("| a standby, with a fence | %.0f | %.2f |", standby.Seconds(), standby.Seconds()/alone.Seconds())
	p("| the master, with a fence | %.0f | %.2f |", master.Seconds(), master.Seconds()/alone.Seconds())
	if slowest := max(standby, master); slowest > time.Minute || 6*slowest > alone {
		p("\nThat misses the aim: 60 s, and a sixth.")
	}
}

// cutDiary brings the diary to n2, cuts the power of that, and returns how long the diary was down.
func (l *fenceLab) cutDiary(t *testing.T, asMaster bool) time.Duration {
	n2 := l.nodes[1]
	l.waitMasterOnAll(5*time.Minute, "", 0, true)
	l.waitObject(t, "/api/v1/nodes", `"key":"node.kubernetes.io/`, false)
	if on := l.waitWriter(t, nil); on != n2 {
		l.kubeDo(t, "DELETE", "/api/v1/namespaces/default/pods?labelSelector=app=diary", "")
		l.waitWriter(t, on)
	}
	if asMaster {
		l.makeMaster(t, n2)
		l.waitDiaryArmed(t)
	}
	ok(t, l.lab.Throttle(within(t, 3*time.Minute)))
	l.waitSteady(3 * time.Minute)
	if on := l.waitWriter(t, nil); on != n2 {
		t.Fatalf("the diary runs on %s", on.Name)
	}
	cut := time.Now()
	l.powerOff(n2)
	_, err := l.nextWriter(within(t, 10*time.Minute), n2)
	took := time.Since(cut)
	ok(t, err)
	ok(t, l.lab.Unthrottle())
	ok(t, n2.Boot(within(t, 3*time.Minute)))
	return took
}
