//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
)

// manualBlocks returns the code blocks of a language below a heading of a page, as lines.
func manualBlocks(t *testing.T, page, heading, language string) (blocks [][]string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	ok(t, err)
	below, fence := false, ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		of, edge := strings.CutPrefix(line, "```")
		switch {
		case edge && fence == "":
			fence = "```" + of
			if below && of == language {
				blocks = append(blocks, nil)
			}
		case edge:
			fence = ""
		case fence == "" && strings.HasPrefix(line, "#"):
			below = strings.TrimLeft(line, "# ") == heading
		case below && fence == "```"+language:
			blocks[len(blocks)-1] = append(blocks[len(blocks)-1], line)
		}
	}
	if len(blocks) == 0 {
		t.Fatalf("docs/%s has no %s block below the heading %q", page, language, heading)
	}
	return blocks
}

// manualLines returns the shell lines below a heading of a page, in their order.
func manualLines(t *testing.T, page, heading string) []string {
	t.Helper()
	return slices.Concat(manualBlocks(t, page, heading, "sh")...)
}

// typeManual types lines of the manual on a host, in the directory with the package, and accepts every
// proposal. It returns the output. replace has pairs of a text in the manual and its replacement.
func (n *node) typeManual(t *testing.T, lines []string, replace ...string) string {
	t.Helper()
	var screen strings.Builder
	for _, line := range lines {
		line = strings.NewReplacer(replace...).Replace(line)
		cmd, release, err := n.Command(within(t, 3*time.Minute), "env", "--chdir=/root", "script", "-qec", line, "/dev/null")
		ok(t, err)
		cmd.Stdin = strings.NewReader("\n\n\n\n")
		out, err := cmd.CombinedOutput()
		release()
		t.Logf("%s$ %s\n%s", n.Name, line, out)
		var exit *exec.ExitError
		if err != nil && !(errors.As(err, &exit) && exit.ExitCode() == 3 && strings.Contains(line, "relevo status")) { // answered, with problems
			t.Fatalf("%s: %s: %v", n.Name, line, err)
		}
		screen.Write(out)
	}
	return screen.String()
}

// TestManualK3s types docs/k3s.md from top to bottom on three boards that k3s's installer set up,
// and then cuts the server's power.
func TestManualK3s(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	lab := hosts.NewLab(t, hosts.Options{K3s: true})
	c := &cluster{t: t, lab: lab}
	hs, err := lab.AddHosts(t.Context(), "pi1", "pi2", "pi3")
	ok(t, err)
	for _, h := range hs {
		c.nodes = append(c.nodes, &node{h})
	}
	ok(t, lab.Boot(within(t, 2*time.Minute)))
	pi1, agents := c.nodes[0], c.nodes[1:]
	ok(t, lab.BringK3s(within(t, 5*time.Minute), k3sVersion, hs...))
	g, ctx := errgroup.WithContext(within(t, 2*time.Minute))
	for _, n := range c.nodes {
		g.Go(func() error { return n.CopyIn(ctx, deb, "/root/relevo_0.1.0_arm64.deb", 0o644) })
	}
	ok(t, g.Wait())

	// Most people have the server's settings in the file that agents read, too.
	ofNode, ofServer := hosts.K3sHere()
	for _, n := range c.nodes {
		text := "# our kitchen\n" + ofNode
		if n == pi1 {
			text += ofServer
		}
		ok(t, n.WriteFile(stepContext(t), "/etc/rancher/k3s/config.yaml", []byte(text), 0o600))
	}
	const install = "curl -sfL https://get.k3s.io | INSTALL_K3S_SKIP_DOWNLOAD=true "
	pi1.typeManual(t, []string{install + "sh -"})
	token, err := pi1.Run(stepContext(t), "cat", hosts.K3sDir+"/server/token")
	ok(t, err)
	for _, n := range agents {
		n.typeManual(t, []string{fmt.Sprintf("%sK3S_URL=https://%s:6443 K3S_TOKEN=%s sh -", install, pi1.IP, strings.TrimSpace(token))})
	}

	c.startAudit(hosts.K3sUnit)
	mended := pi1.giveKubeconfig(t)
	said := pi1.typeManual(t, manualLines(t, "k3s.md", "On pi1, the server"), "192.168.1.100", hosts.VIP)
	mended()
	m := joinLine.FindStringSubmatch(said)
	if m == nil {
		t.Fatal("init printed no `relevo join` line for the other hosts")
	}
	for _, n := range agents {
		n.typeManual(t, manualLines(t, "k3s.md", "On pi2 and pi3, the agents"), "192.168.1.100", hosts.VIP, "1K3Q9ZXW-…", m[1])
		// The page asks for this if there are settings of the whole cluster.
		_, err := n.Script(stepContext(t), "printf '"+strings.ReplaceAll(ofServer, "\n", `\n`)+"' >>/etc/rancher/k3s/server.yaml")
		ok(t, err)
	}
	pi1.typeManual(t, manualLines(t, "k3s.md", "On pi1 again"))
	ok(t, hosts.Until(within(t, 3*time.Minute), "two ready standbys and no problems", func(ctx context.Context) error {
		s, err := pi1.status(ctx)
		if err != nil {
			return err
		}
		ready := 0
		for _, b := range s.Standbys {
			if b.Ready {
				ready++
			}
		}
		if ready != 2 || s.Degraded() || s.Quorum.Leader == "pi1" { // status warns for a moment when the arbiter moves away
			return fmt.Errorf("standbys %+v, problems %+v, arbiter %s", s.Standbys, s.Problems, s.Quorum.Leader)
		}
		return nil
	}))
	said = pi1.typeManual(t, manualLines(t, "k3s.md", "See that it works"))
	if !strings.Contains(overlookSlowAPI(said), verdictOK("pi1")) {
		t.Error("status does not say that all is well and pi1 is the master")
	}

	c.kube, err = pi1.K3sAdmin(stepContext(t))
	ok(t, err)
	w := c.startWriter(agents[1], "manual")
	w.waitFor(t, 50, time.Minute)
	pi1.waitPrints(t, "relevo status", "protected: confirmed by pi2 and pi3") // init and join have set that up
	ok(t, pi1.LinkDown(stepContext(t)))
	cut := time.Now()
	ok(t, pi1.PowerCut(stepContext(t)))
	c.waitK3sServer(c.node(c.waitMasterSeenBy(2*time.Minute, agents[1], 2)))
	w.waitFor(t, 20, time.Minute)
	w.end()
	checkLoss(t, c.check(w, agents[1]), cut)
	ok(t, pi1.Boot(stepContext(t)))
	c.waitK3sAgent(pi1)
	kubeconfigTest(t, c)
	mended = pi1.giveKubeconfig(t)
	pi1.typeManual(t, []string{"sudo relevo kubernetes config --mend"})
	mended()
	c.stopAll(t)
	for _, n := range c.nodes {
		n.must(t, "systemctl start --no-block relevo.service")
	}
	c.waitReady(3*time.Minute, "", 0)
	c.run("an agent token", func(t *testing.T) { agentTokenTest(t, c) })
	c.run("removal", func(t *testing.T) { k3sRemovalTest(t, c) })
}

// agentTokenTest follows "k3s's tokens" in docs/security.md. The removal that follows shows that k3s still boots by itself.
func agentTokenTest(t *testing.T, c *cluster) {
	const secret = "only-for-the-agents"
	master, standbys := c.lastOf(c.nodes...)
	for _, n := range c.nodes {
		n.must(t, "f=/etc/rancher/k3s/server.yaml; test $(stat -c %a $f) = 600; echo 'agent-token: "+secret+"' >>$f")
		n.typeManual(t, manualLines(t, "security.md", "k3s's tokens"))
	}
	master.must(t, "systemctl restart k3s")
	for _, n := range c.nodes {
		n.must(t, "sed -i 's/^K3S_TOKEN=.*/K3S_TOKEN="+secret+"/' /etc/systemd/system/k3s-agent.service.env; timeout 180 systemctl try-restart k3s-agent")
	}
	c.waitNodesRenew(standbys, time.Now())
	c.waitStandby(3*time.Minute, standbys[0].Name)
	master.switchOver(t, standbys[0].Name)
	c.waitK3sAgent(master) // It starts only if the new server takes the token.
	c.waitNodesRenew(c.nodes, time.Now())
	c.waitReady(3*time.Minute, "", 0)
}
