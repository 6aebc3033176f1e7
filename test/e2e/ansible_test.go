//go:build e2e

package e2e

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// Exit codes of ansible-playbook.
const (
	playFailed      = 2
	playUnreachable = 4
)

// TestAnsible runs the package's role on hosts with units of their own. n3 only votes.
func TestAnsible(t *testing.T) {
	t.Parallel()
	debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true, SSH: true})}
	all, err := c.lab.AddHosts(t.Context(), "n1", "n2", "n3", "n4", "card")
	ok(t, err)
	for _, h := range all {
		c.nodes = append(c.nodes, &node{h})
	}
	n1, n2, n3, n4, card := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3], c.nodes[4]
	c.kube, err = c.lab.InstallKube(within(t, 5*time.Minute), c.hostsOf(n1, n2, n4, card)...)
	ok(t, err)
	p := newPlaybook(t, c, hosts.NewestAnsible, "units", n1, n2)
	p.list(t, "n3", n3, "relevo_candidate=false")
	ok(t, c.lab.Boot(within(t, 2*time.Minute), all[:3]...))
	ok(t, n1.WaitUnit(stepContext(t), "kube-apiserver.service", "active"))
	c.startAudit(hosts.Units...)
	p.write()

	p.step("set up", func(t *testing.T) {
		p.converge(t)
		checkAdopted(t, n1)
		p.checkStandbys(t, 1)
		p.checkJournals(t)
	})

	p.slowStep("add a host", func(t *testing.T) {
		ok(t, n4.Boot(stepContext(t)))
		p.list(t, "n4", n4, "")
		p.preview(t)
		// A voter may create no token, wherever the inventory has it.
		inventory := p.inventory
		p.inventory = slices.Concat(inventory[2:], inventory[:2])
		p.play(t, 0, "ok: [n4 -> n1", "--check")
		p.converge(t, "--limit", "n4")
		p.inventory = inventory
		p.checkStandbys(t, 2)
	})

	p.slowStep("change settings", func(t *testing.T) {
		before := p.state(t)
		p.set("interface", "missing0")
		p.play(t, playFailed, "missing0")
		p.checkState(t, before)
		p.set("interface", nil)

		p.set("lease_ttl", "14s")
		p.interrupt(t, n2, "grep -q 14s /etc/relevo/relevo.d/*.yaml")
		p.serial = 2
		p.converge(t)
		p.serial = 0
		p.checkTurns(t, "n1")

		pid := n1.must(t, "systemctl show -P MainPID relevo")
		p.set("max_lag", "20s")
		p.converge(t, "--limit", "n1")
		if s, err := n1.status(stepContext(t)); err != nil || s.MaxLag != 20 || n1.must(t, "systemctl show -P MainPID relevo") != pid {
			t.Errorf("max_lag was not reloaded: %v, %v", s.MaxLag, err)
		}
	})

	p.slowStep("upgrade", func(t *testing.T) {
		n1.must(t, "relevo switchover n2")
		p.useVersion(t, "0.1.1")
		p.converge(t)
		p.checkTurns(t, "n2")
		if list := n3.must(t, "relevo members"); strings.Count(list, "0.1.1") != len(p.inventory) {
			t.Errorf("not all hosts are upgraded:\n%s", list)
		}
		n2.must(t, "relevo switchover n1; relevo status --wait 90s")
	})

	p.slowStep("replace the first host", func(t *testing.T) {
		p.powerOff(n1)
		if p.play(t, playUnreachable, "", "-e", "relevo_require_failover=false") {
			t.Error("a host that is off has caused a change")
		}
		ok(t, card.Boot(stepContext(t)))
		p.list(t, "n1", card, "")
		p.play(t, playUnreachable, "so none is created", "-e", `{"ansible_port": "{{ 22 if inventory_hostname == 'n1' else 23 }}"}`)
		p.play(t, playFailed, "-e relevo_replace=n1")
		card.types(t, "members --self", 3, "in no cluster")
		p.converge(t, "-e", "relevo_replace=n1")
		card.types(t, "members --self", 0, "This host is n1 in the cluster home")
		p.checkStandbys(t, 2)
		p.checkJournals(t)
	})
}

// TestAnsibleK3s lets the role deploy k3s, from an inventory of addresses. n1, which leads that, has to reboot for the memory cgroup.
func TestAnsibleK3s(t *testing.T) {
	t.Parallel()
	debFile(t, version)
	c := &bareCluster{cluster: &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{K3s: true, SSH: true})}}
	c.bootBare(t, "", "n1")
	added, err := c.lab.AddHosts(t.Context(), "card")
	ok(t, err)
	n1, n2, n3, n4, card := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3], &node{added[0]}
	c.serveRelease(t)
	c.startAudit(hosts.K3sUnit)
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer)
	p := newPlaybook(t, c.cluster, hosts.NewestAnsible, "k3s")
	for _, n := range []*node{n1, n2, n3} {
		p.list(t, n.IP.String(), n, "")
	}
	p.vars["relevo_k3s_args"] = []string{"--no-switchover"}

	p.step("deploy", func(t *testing.T) {
		p.preview(t)
		p.converge(t)
		n1.must(t, "test -e /boot/firmware/cmdline.txt.before-relevo")
		n2.types(t, "members --self", 0, "This host is n2 in the cluster home")
		p.checkStandbys(t, 2)
	})
	if t.Failed() {
		return
	}
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)
	p.write()

	p.step("add a host", func(t *testing.T) {
		p.list(t, "n4", n4, "")
		p.interrupt(t, n1, `relevo deploy status -o json | grep -q '"state": *"running"'`)
		p.play(t, 0, "")
		n4.must(t, "systemctl is-active k3s-agent")
		if p.play(t, 0, "") {
			t.Error("the second run reports a change")
		}
	})

	p.step("a new card at the first host's address", func(t *testing.T) {
		p.powerOff(n1)
		p.insertCard(t, card, n1, "relevo_node=n1")
		ok(t, card.BarePi(stepContext(t), true))
		n2.waitPrints(t, "relevo status -o json", "If it has a new card")
		p.converge(t, "-e", "relevo_replace="+card.IP.String())
		card.must(t, "systemctl is-active k3s-agent")
		p.checkStandbys(t, 2)
		p.checkJournals(t)
	})
}

// TestAnsibleAdopts runs the role on a k3s cluster that its installer has set up.
func TestAnsibleAdopts(t *testing.T) {
	t.Parallel()
	debFile(t, version)
	c := newBareClusterOf(t, "", hosts.Options{SSH: true})
	n1, n2, n3, card := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	ok(t, c.lab.BringK3s(within(t, 5*time.Minute), k3sVersion, c.hostsOf(n1, n2, n3)...))
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer)
	const install = "curl -sfL https://get.k3s.io | INSTALL_K3S_SKIP_DOWNLOAD=true "
	n1.must(t, install+"sh -")
	token := n1.must(t, "cat "+hosts.K3sDir+"/server/token")
	for _, n := range []*node{n2, n3} {
		n.must(t, install+"K3S_URL=https://"+n1.IP.String()+":6443 K3S_TOKEN="+token+" sh -")
		n.waitPrints(t, "ls "+hosts.K3sDir+"/agent", "server-ca.crt")
	}
	var err error
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)
	before := c.startWriterTo("127.0.0.1", n1, "before")
	before.waitFor(t, 3, time.Minute)
	before.end()
	p := newPlaybook(t, c.cluster, hosts.OldestAnsible, "k3s", n1, n2, n3)
	p.write()

	p.step("adopt", func(t *testing.T) {
		p.converge(t)
		if p.play(t, 0, "", "--check") {
			t.Error("--check announces a change")
		}
		p.play(t, playFailed, "leave --vip out. The role passes relevo_vip as --vip", "--check", "-e", "relevo_vip="+card.IP.String())
		p.checkStandbys(t, 2)
		if lost := c.check(before, n3); len(lost) > 0 {
			t.Errorf("writes from before the adoption are lost: %v", lost)
		}
	})

	p.step("a new card after the old one was declared off", func(t *testing.T) {
		ok(t, card.Shutdown(stepContext(t)))
		p.powerOff(n1)
		n2.waitPrints(t, "relevo lost n1 2>&1", "n1 counts as off")
		p.insertCard(t, card, n1, "")
		p.converge(t, "-e", "relevo_replace=n1")
		p.checkStandbys(t, 2)
	})
}

// TestAnsibleUpgrade lets the role take over a cluster of the latest release that was set up by hand. The play has
// `serial: 1`, so the master's batch is the first.
func TestAnsibleUpgrade(t *testing.T) {
	t.Parallel()
	debFile(t, version)
	old, err := hosts.ReleasedDeb(t.Context(), os.Stderr, hosts.LatestRelease)
	ok(t, err)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true, SSH: true})}
	c.setUp(options{ttl: longLease}, old)
	p := newPlaybook(t, c, hosts.OldestAnsible, "units", c.nodes...)
	p.serial = 1
	p.write()
	p.preview(t)
	p.converge(t)
	p.checkTurns(t, "n1")
	c.waitReady(time.Minute, "n1", 1)
}

// TestAnsibleRefuses makes one mistake at a time on new hosts. --check and the real run have to refuse it alike, and
// change nothing. Without a mistake the hosts get relevo from their apt repository, one after the other.
func TestAnsibleRefuses(t *testing.T) {
	t.Parallel()
	deb, err := os.ReadFile(debFile(t, version))
	ok(t, err)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{SSH: true})}
	all, err := c.lab.AddHosts(t.Context(), "n1", "n2")
	ok(t, err)
	ok(t, c.lab.Boot(within(t, 2*time.Minute)))
	n1 := &node{all[0]}
	n2 := &node{all[1]}
	c.nodes = []*node{n1, n2}
	p := newPlaybook(t, c, hosts.NewestAnsible, "k3s")
	for _, n := range c.nodes {
		p.list(t, n.IP.String(), n, "")
		n.must(t, "find /etc/apt -name '*.list' -delete -o -name '*.sources' -delete; mkdir /srv/apt")
	}
	before := p.state(t)
	for _, mistake := range []struct{ vars, says string }{
		{"relevo_node=Pi_1", "a name has up to 63"},
		{"relevo_node=raspberrypi", "which is also the name of " + n2.IP.String()},
		{"relevo_cluster=My_Home", "only a-z, 0-9 and -"},
		{"relevo_vip=" + n2.IP.String(), n2.IP.String() + " is in use"},
		{"relevo_vip=192.0.2.100", "relevo_vip: 192.0.2.100 "},
		{"relevo_version=7.0.0", "Could not find or access"},
		{"relevo_package_dir=", "Unable to locate package relevo"},
		{`{"relevo_settings": {"lease_tl": "9s"}}`, "did you mean lease_ttl?"},
		{`{"relevo_k3s_args": ["--votr", "n2"]}`, "--votr"},
		{`{"relevo_k3s_args": ["--master=n1", "--standby", "` + n2.IP.String() + `"]}`, "names " + n2.IP.String() + ", but the hosts are called n1, n2"},
	} {
		p.step(mistake.vars, func(t *testing.T) {
			p.core = hosts.NewestAnsible
			p.play(t, playFailed, mistake.says, "-e", mistake.vars, "--check")
			p.core = hosts.OldestAnsible
			p.play(t, playFailed, mistake.says, "-e", mistake.vars)
			p.checkState(t, before)
		})
	}

	p.step("no mistake", func(t *testing.T) {
		for _, n := range c.nodes {
			ok(t, n.WriteFile(stepContext(t), "/srv/apt/relevo.deb", deb, 0o644))
			n.must(t, `cd /srv/apt; echo 'deb [trusted=yes] copy:/srv/apt ./' >/etc/apt/sources.list
				{ dpkg-deb --field relevo.deb; stat --format 'Filename: ./%n' relevo.deb; stat --format 'Size: %s' relevo.deb
				echo "SHA256: $(sha256sum <relevo.deb | cut -c -64)"; } >Packages`)
		}
		p.core = hosts.NewestAnsible
		p.serial = 1
		p.vars["relevo_package_dir"] = ""
		p.vars["relevo_control_plane"] = "units"
		p.vars["relevo_candidate"] = false
		p.vars["relevo_require_failover"] = false
		p.preview(t)
		p.converge(t)
		n2.types(t, "members --self", 0, "This host is n2 in the cluster home")
	})
}
