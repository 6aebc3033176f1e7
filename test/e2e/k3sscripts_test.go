//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// newScriptsCluster deploys a master n1, a standby n2 and a worker n3. n4 only votes.
func newScriptsCluster(t *testing.T) *bareCluster {
	c := newBareCluster(t, hosts.Options{Apps: true})
	_, ofServer := hosts.K3sHere()
	c.nodes[0].k3sSettings(t, ofServer)
	c.found(t, c.nodes[1:]...)
	c.deployScriptsCluster(t, " --master n1 --standby n2 --worker n3 --voter n4"+atVIP)
	var err error
	c.kube, err = c.nodes[3].Kubeconfig(stepContext(t), "/root/.kube/config")
	ok(t, err)
	return c
}

func (c *bareCluster) deployScriptsCluster(t *testing.T, flags string) {
	t.Helper()
	_, code := c.nodes[3].says(t, "deploy k3s --yes --no-switchover"+flags)
	if code != 0 && code != 3 { // a warning may still be passing
		t.Fatalf("the deployment ends with %d", code)
	}
	c.waitProblems(t, "")
}

// waitProblems waits until every member reports exactly these problems, and advises a command. The hosts share a
// machine, so their health conditions are ignored.
func (c *bareCluster) waitProblems(t *testing.T, command string, want ...api.Code) {
	t.Helper()
	slices.Sort(want)
	for _, n := range c.nodes {
		ok(t, hosts.Until(within(t, 3*time.Minute), fmt.Sprintf("%s to report %v, and advise %q", n.Name, want, command), func(ctx context.Context) error {
			s, err := n.status(ctx)
			if err != nil {
				return err
			}
			var got []api.Code
			advised := command == ""
			for _, p := range s.Problems {
				advised = advised || strings.Contains(p.Do, "`sudo "+command+"`")
				if p.Code != api.CodeCondition {
					got = append(got, p.Code)
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, want) || !advised {
				return fmt.Errorf("it reports %+v", s.Problems)
			}
			return nil
		}))
	}
}

// followAdvice waits for a problem, types its command on a host, and waits until all is well.
func (c *bareCluster) followAdvice(t *testing.T, n *node, command string, codes ...api.Code) {
	t.Helper()
	c.waitProblems(t, command, codes...)
	c.nodes[3].types(t, "status", 3)
	n.must(t, command)
	c.waitProblems(t, "")
}

// TestK3sKillall stops k3s on each kind of host, and types what the status advises.
func TestK3sKillall(t *testing.T) {
	t.Parallel()
	c := newScriptsCluster(t)
	master, standby, worker := c.nodes[0], c.nodes[1], c.nodes[2]
	for _, n := range []*node{standby, worker} {
		n.must(t, "k3s-killall.sh")
		c.followAdvice(t, n, "systemctl start k3s-agent.service", api.CodeKubeletDown)
	}

	t.Log("a kubelet hangs, so only its Node tells")
	worker.must(t, "systemctl kill --signal STOP k3s-agent")
	c.waitProblems(t, "systemctl restart k3s-agent.service", api.CodeNodeNotReady)
	master.types(t, "status", 3, "the Node n3 is NotReady")

	t.Log("a deployment ends beside that Node")
	standby.must(t, "k3s-agent-uninstall.sh")
	c.waitProblems(t, "relevo deploy k3s", api.CodeNodeNotReady, api.CodeObstacle)
	said, _ := master.says(t, "deploy k3s --yes --no-switchover")
	if !strings.Contains(said, "Done in") || !strings.Contains(said, "the Node n3 is NotReady") {
		t.Fatal("the deployment has failed, or is silent about the Node")
	}
	worker.must(t, "systemctl kill --signal CONT k3s-agent")
	c.waitProblems(t, "")

	t.Log("the master is stopped")
	for _, command := range []string{"systemctl start k3s.service", "relevo switchover"} {
		master.must(t, "k3s-killall.sh")
		c.followAdvice(t, master, command, api.CodeAPIDown)
	}
	c.waitMasterSeenBy(time.Minute, worker, 2)

	t.Log("the master is stopped, and masked")
	standby.must(t, "k3s-killall.sh; mv /etc/systemd/system/k3s.service /usr/lib/systemd/system; systemctl mask k3s")
	c.waitMasterSeenBy(3*time.Minute, worker, 3)
	c.followAdvice(t, standby, "systemctl unmask k3s.service", api.CodeStandbyUnready, api.CodeNoFailoverUnready, api.CodeWritesUnprotected)
	c.acknowledge(t)

	t.Log("the master is stopped, and its data is deleted: it becomes a standby by itself")
	master.must(t, "k3s-killall.sh; rm -r "+hosts.K3sDir+"/server")
	c.waitMasterSeenBy(3*time.Minute, worker, 4)
	c.waitProblems(t, "")
}

// TestK3sUninstall removes parts of the master's k3s under a writer, and then a worker's.
func TestK3sUninstall(t *testing.T) {
	t.Parallel()
	c := newScriptsCluster(t)
	worker, voter := c.nodes[2], c.nodes[3]
	for i, script := range []string{
		"k3s-uninstall.sh",
		"k3s-uninstall.sh; k3s-agent-uninstall.sh", // binary and data go with the last unit
		// k3s's own uninstaller does not reload systemd at its end.
		"k3s-killall.sh; systemctl disable k3s; systemctl reset-failed k3s || true; systemctl daemon-reload; rm /etc/systemd/system/k3s.service",
		"rm /usr/local/bin/k3s; systemctl kill --signal KILL k3s",
	} {
		t.Log(script)
		term := uint64(i + 1)
		master := c.node(c.waitMasterSeenBy(time.Minute, voter, term))
		c.waitProtected(1)
		w := c.startWriter(voter, fmt.Sprint("term-", term))
		w.waitFor(t, 20, time.Minute)
		master.must(t, script)
		removed := time.Now()
		c.waitMasterSeenBy(3*time.Minute, voter, term+1)
		t.Logf("the standby serves %.0f s after the script", time.Since(removed).Seconds())
		w.waitFor(t, 20, time.Minute)
		w.end()
		if lost := c.check(w, voter); len(lost) > 0 {
			t.Errorf("%d acknowledged writes are lost", len(lost))
		}
		c.acknowledge(t)
		c.waitProblems(t, "relevo deploy k3s", api.CodeStandbyUnready, api.CodeNoFailoverUnready, api.CodeWritesUnprotected)
		voter.types(t, "status", 3, "the standby "+master.Name+" is not ready")
		if master.must(t, "ls /etc/rancher/k3s 2>/dev/null || true") == "" {
			ok(t, master.ConfigureK3s(t.Context()))
		}
		c.deployScriptsCluster(t, "")
	}

	worker.must(t, "k3s-agent-uninstall.sh")
	c.waitProblems(t, "relevo deploy k3s", api.CodeKubeletGone)
	ok(t, worker.ConfigureK3s(t.Context()))
	c.deployScriptsCluster(t, "")

	t.Log("without a ready standby the master keeps its term, and is repaired in place")
	c.nodes[1].must(t, "k3s-uninstall.sh")
	c.waitProtected(0)
	c.nodes[0].must(t, "k3s-uninstall.sh")
	c.waitProblems(t, "relevo deploy k3s", api.CodeAPIDown, api.CodeStandbyUnready, api.CodeNoFailoverUnready, api.CodeWritesUnprotected)
	c.deployScriptsCluster(t, "")
	c.waitMasterSeenBy(time.Minute, voter, 5)
}
