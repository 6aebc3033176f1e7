//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// leftByPurge prints what a purge should have removed. /var/lib/relevo may stay only for what was set aside there.
const leftByPurge = `find /etc /var/lib /run /usr -name '*relevo*' ! -path '/var/lib/dpkg/*' ! -path '/etc/kubernetes/*' \
	! -path /var/lib/relevo ! -name '*.relevo-aside-*' 2>/dev/null
[ ! -e /var/lib/relevo ] || find /var/lib/relevo \( -name '*.relevo-aside-*' -o -name identity-aside \) -prune -o \( ! -type d -o -empty \) -print
systemctl list-units --all --plain --no-legend 'relevo*'`

// TestManualUnits types the manual's procedures on boards with units of their own, behind the
// manual's firewall: an upgrade, another virtual IP, other addresses, a dead master, and the end of
// relevo.
func TestManualUnits(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	n4 := c.nodes[3]
	for _, n := range c.nodes {
		c.prepareManual(n)
	}
	// The API's certificate names these addresses, too.
	vips := []string{hosts.VIP, "10.77.0.90"}

	step := func(name string, f func(*testing.T)) {
		if !t.Failed() { // each needs the one before
			c.run(name, f)
		}
	}

	step("upgrade Kubernetes", func(t *testing.T) {
		steps := manualBlocks(t, "own-units.md", "Upgrade Kubernetes", "sh")
		master, standbys := c.roles()
		master.waitPrints(t, "relevo status", "protected: confirmed by") // init and join have set that up
		here := []string{"pi2", standbys[0].Name}
		for _, n := range append(standbys, master) {
			if n == master {
				n4.typeManual(t, steps[1], here...)
			}
			_, err := n.Run(stepContext(t), "cp", "/usr/local/bin/kine", "/usr/local/bin/kube-apiserver", "/root/")
			ok(t, err)
			n.typeManual(t, steps[0], here...)
		}
		c.waitReady(2*time.Minute, standbys[0].Name, 2)
	})

	step("another virtual IP", func(t *testing.T) {
		steps := manualBlocks(t, "operate.md", "Change the virtual IP", "sh")
		master, _ := c.roles()
		n4.types(t, "vip set 10.77.0.222 --yes", 1, "does not cover 10.77.0.222")
		n4.typeManual(t, steps[0], "192.168.178.250", vips[1]+" --yes")
		c.waitReady(2*time.Minute, master.Name, 0)
		c.waitAPI(n4, vips[1])
		for _, n := range c.nodes {
			if out, err := n.Run(stepContext(t), "ip", "-4", "address"); err != nil || strings.Contains(out, vips[0]+"/") {
				t.Errorf("%s still has the old virtual IP (%v): %s", n.Name, err, out)
			}
		}
		c.waitNoProblems()
	})

	step("other host addresses", func(t *testing.T) {
		for i, n := range c.nodes {
			ok(t, n.Readdress(stepContext(t), netip.AddrFrom4([4]byte{10, 77, 0, byte(60 + i)})))
		}
		ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(c.nodes...)...))
		ok(t, c.lab.Boot(within(t, 2*time.Minute)))
		c.waitReady(2*time.Minute, "", 0)
		c.waitAPI(n4, vips[1])
	})

	step("a dead master", func(t *testing.T) {
		c.waitSteady(2 * time.Minute)
		dead, _ := c.roles()
		s, err := n4.status(stepContext(t))
		ok(t, err)
		ok(t, dead.PowerCut(stepContext(t)))
		c.waitMasterSeenBy(time.Minute, n4, s.Term+1)
		board := c.addBoard("n5")
		steps := manualLines(t, "lost-host.md", "Replace a host")
		m := joinLine.FindStringSubmatch(n4.typeManual(t, steps[:1], "pi2", dead.Name))
		if m == nil {
			t.Fatal("the manual's first line printed no token")
		}
		c.copyLacking(board, board.typeManual(t, steps[1:2], "pi2", dead.Name, "1K3Q9ZXW-…", m[1]+" --candidate"))
		for i, n := range c.nodes {
			if n == dead {
				c.nodes[i] = board
			}
		}
		c.waitStandby(2*time.Minute, dead.Name)
		c.waitNoProblems()
	})

	step("uninstall", func(t *testing.T) {
		master, _ := c.roles()
		before := c.controlPlaneState(master)
		steps := manualBlocks(t, "operate.md", "Uninstall", "sh")
		n4.typeManual(t, steps[0])
		master.typeManual(t, steps[1])
		for _, n := range c.nodes {
			if n != master {
				n.typeManual(t, steps[1])
			}
		}
		c.checkUndisturbed(t, master, before)
		c.waitAPI(n4, vips[1])
		for _, n := range c.nodes {
			left, err := n.Script(stepContext(t), leftByPurge)
			if err != nil || left != "" {
				t.Errorf("%s still has %s (%v)", n.Name, left, err)
			}
		}
		ok(t, master.PowerCut(stepContext(t)))
		ok(t, master.Boot(stepContext(t)))
		c.waitAPI(n4, vips[1])
	})
}

// prepareManual gives a host sudo, and the manual's firewall, which drops everything else. The cluster's files have
// no gossip.port, and for those the manual says to open 7946.
func (c *cluster) prepareManual(n *node) {
	t := c.t
	t.Helper()
	ctx := within(t, 20*time.Second)
	ok(t, n.WriteFile(ctx, "/usr/local/bin/sudo", []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755))
	rules := strings.Join(manualBlocks(t, "install.md", "Firewall", "nft")[0], "\n")
	ok(t, n.pipe(ctx, strings.NewReader(`table inet filter {
chain input {
type filter hook input priority 0; policy drop
ct state established,related accept
iif lo accept
`+strings.NewReplacer("192.168.1.0/24", "10.77.0.0/24", "7945", "7946").Replace(rules)+"\n}\n}\n"), "nft", "-f", "-"))
}

// roles returns the master and the other candidates.
func (c *cluster) roles() (master *node, standbys []*node) {
	c.t.Helper()
	s, err := c.nodes[3].status(stepContext(c.t))
	ok(c.t, err)
	if s.Master == nil {
		c.t.Fatalf("there is no master: %+v", s.Problems)
	}
	for _, n := range c.nodes[:3] {
		if n.Name == s.Master.Node {
			master = n
		} else {
			standbys = append(standbys, n)
		}
	}
	return master, standbys
}

// addBoard adds a board with the package, and without any part of the control plane.
func (c *cluster) addBoard(host string) *node {
	t := c.t
	t.Helper()
	ctx := within(t, 2*time.Minute)
	added, err := c.lab.AddHosts(ctx, host)
	ok(t, err)
	n := &node{added[0]}
	ok(t, n.Boot(ctx))
	c.prepareManual(n)
	ok(t, c.installDeb(ctx, n, debFile(t, version)))
	return n
}

var copyStep = regexp.MustCompile(`ssh (\S+) (tar -C / -chf - [^|]*) \| (sudo tar .*)`)

// copyLacking types the steps with which `relevo join --candidate` ended on a board. In the place of ssh it
// uses the lab, since the hosts have no sshd.
func (c *cluster) copyLacking(board *node, said string) {
	t := c.t
	t.Helper()
	ctx := stepContext(t)
	m := copyStep.FindStringSubmatch(strings.ReplaceAll(said, "\r", ""))
	if m == nil || !strings.Contains(m[2], "etc/systemd/system/kine.service") {
		t.Fatalf("join does not tell how to copy the units:\n%s", said)
	}
	for _, n := range c.nodes {
		if n.IP.String() != m[1] {
			continue
		}
		packed, err := n.Run(ctx, "sh", "-c", m[2]+" | base64")
		ok(t, err)
		ok(t, board.pipe(ctx, strings.NewReader(packed), "sh", "-c", "base64 -d | "+m[3]+" && systemctl daemon-reload"))
	}
	if dir := regexp.MustCompile(`sudo mkdir -p -m 700 \S+`).FindString(said); dir != "" {
		_, err := board.Script(ctx, dir)
		ok(t, err)
	}
}

// waitAPI waits until an API server answers at an address.
func (c *cluster) waitAPI(from *node, at string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, time.Minute), "the API at "+at, func(ctx context.Context) error {
		out, err := from.Run(ctx, "curl", "-sk", "--max-time", "3", fmt.Sprintf("https://%s:%d/readyz", at, hosts.APIPort))
		if err == nil && out != "ok" {
			err = errors.New(out)
		}
		return err
	}))
}
