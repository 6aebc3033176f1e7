//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/test/hosts"
)

// packageTests upgrades all hosts of a working cluster at once, and removes the package again.
func packageTests(t *testing.T, c *cluster) {
	newer := debFile(t, "0.1.1")
	c.waitSteady(time.Minute)
	m, other, n4 := c.nodes[0], c.nodes[2], c.nodes[3]

	c.run("what the unit may do", func(t *testing.T) {
		// systemd-analyze rates the exposure from 0 (best) to 10. It has to read the second unit as
		// a file, because it is a template.
		for _, u := range []struct {
			unit   []string
			atMost float64
		}{{[]string{"relevo.service"}, 2.4 /* with CAP_KILL, for cgroup v1 */}, {[]string{"--offline=true", "/usr/lib/systemd/system/relevo-packet@.service"}, 1.7}} {
			out, err := m.Run(stepContext(t), append([]string{"systemd-analyze", "security", "--no-pager"}, u.unit...)...)
			ok(t, err)
			lines := strings.Split(strings.TrimSpace(out), "\n")
			last := lines[len(lines)-1]
			t.Log(last)
			_, level, _ := strings.Cut(last, ": ")
			var is float64
			if _, err := fmt.Sscan(level, &is); err != nil || is == 0 || is > u.atMost {
				t.Errorf("%v: %q (%v), want %.1f at most\n%s", u.unit, last, err, u.atMost, out)
			}
		}
		for file, want := range map[string]string{"/etc/relevo/gossip.key": "600", "/etc/relevo/pki/node.key": "600",
			"/run/relevo/lease": "600", "/var/lib/relevo": "700", "/etc/relevo": "750"} {
			if mode, err := m.Run(stepContext(t), "stat", "-c", "%a", file); err != nil || strings.TrimSpace(mode) != want {
				t.Errorf("%s has mode %q (%v), not %s", file, strings.TrimSpace(mode), err, want)
			}
		}
		// Every voter keeps the CA's key, and only root can read it.
		ok(t, hosts.Until(within(t, 30*time.Second), "the voters to keep the CA's key", func(ctx context.Context) error {
			votes, err := n4.voters(ctx)
			if err != nil {
				return err
			}
			for i, mode := range c.runOnAll("stat -c %a /etc/relevo/pki/ca.key 2>/dev/null || echo none") {
				if name := c.nodes[i].Name; mode != "600" && (mode != "none" || votes[name]) {
					return fmt.Errorf("%s has it with mode %s; votes: %v", name, mode, votes)
				}
			}
			return nil
		}))
	})

	c.run("the agent's threads do not wake for microseconds", func(t *testing.T) {
		out, err := m.Script(stepContext(t), "cat /proc/$(systemctl show --property=MainPID --value relevo.service)/timerslack_ns")
		if err != nil || strings.TrimSpace(out) != "1000000" {
			t.Errorf("the timer slack of the agent is %q ns (%v), want a millisecond", out, err)
		}
	})

	c.run("packet sockets", func(t *testing.T) { packetSockets(t, c, m, n4) })

	c.run("metrics and health for machines", func(t *testing.T) {
		for path, want := range map[string]string{"metrics": "\nrelevo_is_master 1\n", "healthz": "ok\n", "readyz": "ok\n"} {
			out, err := m.Run(stepContext(t), "curl", "-sf", "http://127.0.0.1:7948/"+path)
			if err != nil || !strings.Contains(out, want) {
				t.Errorf("/%s lacks %q: %v\n%s", path, want, err, out)
			}
		}
		if _, err := n4.Run(stepContext(t), "curl", "-sf", "--max-time", "3", "http://"+m.IP.String()+":7948/metrics"); err == nil {
			t.Error("another host can read the master's metrics, which the configuration does not allow")
		}
		out, err := m.Run(stepContext(t), "systemctl", "show", "--property=StatusText", "--value", "relevo.service")
		if err != nil || !strings.Contains(out, fmt.Sprintf("this host is the master in term %d", c.term)) {
			t.Errorf("the status text of systemd is %q (%v), want that this host is the master in term %d", out, err, c.term)
		}
	})

	c.run("a reload takes what it can, and refuses what is wrong", func(t *testing.T) {
		good, err := m.ReadFile(stepContext(t), "/etc/relevo/relevo.yaml")
		ok(t, err)
		before := c.controlPlaneState(m)
		for _, step := range []struct{ text, says string }{
			{strings.Replace(string(good), "node: "+m.Name+"\n", "node: "+m.Name+"\nmax_lag: 20s\n", 1), "configuration taken over"},
			{strings.Replace(string(good), "lease_ttl: "+longLease.String(), "lease_ttl: 7s", 1), "restart_for=lease_ttl"},
			{strings.Replace(string(good), "node: "+m.Name+"\n", "node: "+m.Name+"\nmax_log: 20s\n", 1), "relevo.yaml:3:1"},
			{string(good), "configuration taken over"},
		} {
			ok(t, m.WriteFile(stepContext(t), "/etc/relevo/relevo.yaml", []byte(step.text), 0o640))
			_, err := m.Run(stepContext(t), "systemctl", "reload", "relevo.service")
			if (err != nil) != strings.Contains(step.text, "max_log") {
				t.Fatalf("the reload that says %q: %v", step.says, err)
			}
			ok(t, hosts.Until(within(t, 20*time.Second), "the journal to say "+step.says, func(ctx context.Context) error {
				out, err := m.Run(ctx, "journalctl", "-q", "--no-pager", "-n", "12", "-u", "relevo.service")
				if err == nil && !strings.Contains(out, step.says) {
					err = errors.New(out)
				}
				return err
			}))
		}
		c.checkUndisturbed(t, m, before)
	})

	c.run("upgrade of all hosts at once", func(t *testing.T) {
		config, err := m.ReadFile(stepContext(t), "/etc/relevo/relevo.yaml")
		ok(t, err)
		before := c.controlPlaneState(m)
		w := c.startPatientWriter() // requests wait while the master has no agent, and then for a standby
		errs := make([]error, len(c.nodes))
		var all sync.WaitGroup
		for i, n := range c.nodes {
			all.Go(func() { errs[i] = c.installDeb(within(t, 2*time.Minute), n, newer) })
		}
		all.Wait()
		ok(t, errors.Join(errs...))
		for _, n := range c.nodes {
			ok(t, hosts.Until(within(t, time.Minute), n.Name+" to run the new version", func(ctx context.Context) error {
				s, err := n.status(ctx)
				if err == nil && s.Version != "0.1.1" {
					err = errors.New(s.Version)
				}
				return err
			}))
		}
		c.waitReady(time.Minute, m.Name, c.term)
		w.end()
		c.checkUndisturbed(t, m, before)
		if now, err := m.ReadFile(stepContext(t), "/etc/relevo/relevo.yaml"); err != nil || string(now) != string(config) {
			t.Errorf("the upgrade changed the configuration (%v):\n%s", err, now)
		}
		if missing := c.check(w, n4); len(missing) > 0 || w.errs > 0 {
			t.Errorf("an upgrade lost %d writes and failed %d: %v", len(missing), w.errs, w.last)
		}
	})

	c.run("purge", func(t *testing.T) {
		_, err := n4.Run(stepContext(t), "apt-get", "purge", "-y", "-q", "relevo")
		ok(t, err)
		for _, p := range []string{"/etc/relevo", "/var/lib/relevo", "/run/relevo", "/usr/bin/relevo", "/usr/lib/systemd/system/relevo.service", "/usr/lib/systemd/system/relevo-packet.socket", "/etc/systemd/system/multi-user.target.wants/relevo.service", "/var/lib/systemd/deb-systemd-helper-enabled/relevo.service.dsh-also"} {
			if _, err := n4.Run(stepContext(t), "stat", p); err == nil {
				t.Errorf("purge left %s", p)
			}
		}
		if state, err := n4.UnitState(stepContext(t), "relevo-packet.socket"); err != nil || state == "active" {
			t.Errorf("after the purge relevo-packet.socket is %s (%v), want it stopped", state, err)
		}
		if _, err := n4.Run(stepContext(t), "getent", "group", "relevo"); err == nil {
			t.Error("purge left the group relevo")
		}
		c.waitMasterSeenBy(time.Minute, other, c.term)
	})

	c.run("a script repeats init on a new card", func(t *testing.T) {
		ok(t, c.installDeb(stepContext(t), n4, debFile(t, version)))
		refused := func(configuration, why string) {
			t.Helper()
			ok(t, n4.WriteFile(stepContext(t), "/etc/relevo/relevo.yaml", []byte(configuration+"\nmdns: {backend: \"off\"}\n"), 0o644))
			n4.fails(t, "relevo init --yes", why)
			n4.must(t, "test ! -e /etc/relevo/gossip.key")
		}
		refused(m.must(t, "grep -v ^node: /etc/relevo/relevo.yaml"), "answers for the virtual IP")
		refused(fmt.Sprintf("cluster: home\njoin: [%s, %s]", n4.IP, other.IP), "run `sudo relevo token create` on "+other.Name)
	})

	c.run("purge keeps lost writes", func(t *testing.T) {
		aside := kept.Name("/var/lib/relevo/replica/state.db", 3, 1)
		n4.must(t, "mkdir -p /var/lib/relevo/replica; touch "+aside+" "+aside+"-pin")
		if said := n4.must(t, "apt-get purge -y -q relevo 2>&1; rm "+aside); !strings.Contains(said, aside+" stays: it has writes") {
			t.Errorf("it says %s", said)
		}
	})

	c.run("the vote of who left is replaced", func(t *testing.T) {
		ok(t, hosts.Until(within(t, time.Minute), "three voters online", func(ctx context.Context) error {
			s, err := other.status(ctx)
			if err == nil && (s.Quorum.Voters != 3 || s.Quorum.Online != 3) {
				err = fmt.Errorf("%d of %d voters are online", s.Quorum.Online, s.Quorum.Voters)
			}
			return err
		}))
	})

	c.run("remove from the master", func(t *testing.T) {
		_, err := m.Run(within(t, 2*time.Minute), "apt-get", "remove", "-y", "-q", "relevo")
		ok(t, err)
		for _, u := range hosts.Units {
			ok(t, c.waitDown(m, u))
			if _, err := m.Run(stepContext(t), "stat", "/etc/systemd/system/"+u+".d"); err == nil {
				t.Errorf("the drop-in of %s is left on %s", u, m.Name)
			}
			_, err := m.Run(stepContext(t), "systemctl", "--quiet", "is-enabled", u)
			if _, ok := errors.AsType[*exec.ExitError](err); !ok {
				t.Errorf("%s would start at the next boot of %s (%v)", u, m.Name, err)
			}
		}
		if next := c.waitMasterSeenBy(2*time.Minute, other, c.term+1); next == m.Name {
			t.Errorf("%s is the master, but relevo was removed from it", next)
		}
		if _, err := m.ReadFile(stepContext(t), "/etc/relevo/relevo.yaml"); errors.Is(err, fs.ErrNotExist) {
			t.Error("`apt-get remove` deleted the configuration")
		}
		ok(t, m.PowerCut(stepContext(t)))
		ok(t, m.Boot(stepContext(t)))
		for _, u := range hosts.Units {
			if state, err := m.UnitState(stepContext(t), u); err != nil || state == "active" {
				t.Errorf("%s on %s is %s after a boot (%v), want it stopped", u, m.Name, state, err)
			}
		}
	})

	c.runSlow("purge from the last hosts", func(t *testing.T) { lastBoardsTest(t, c) })
}
