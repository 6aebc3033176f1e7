//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// runAs runs a command as another user of the host.
func (n *node) runAs(ctx context.Context, user string, args ...string) (string, error) {
	return n.Run(ctx, append([]string{"setpriv", "--reuid=" + user, "--init-groups", "--regid=" + user}, args...)...)
}

// wantDenied checks that a command was refused for this reason.
func wantDenied(t *testing.T, err error, why string, what ...string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), why) {
		t.Errorf("%v: %v, want %q", what, err, why)
	}
}

// TestOnboard sets up hosts as people do: `relevo init` at a terminal, and a card with a token on
// its boot partition. Then it checks who may do what.
func TestOnboard(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	lab := hosts.NewLab(t, hosts.Options{})
	c := &cluster{t: t, lab: lab}
	hs, err := lab.AddHosts(t.Context(), "n1", "n2", "laptop")
	ok(t, err)
	for _, h := range hs {
		c.nodes = append(c.nodes, &node{h})
	}
	ok(t, lab.Boot(within(t, 2*time.Minute)))
	g, ctx := errgroup.WithContext(stepContext(t))
	for _, n := range c.nodes {
		g.Go(func() error { return c.installDeb(ctx, n, deb) })
	}
	ok(t, g.Wait())
	n1, n2, laptop := c.nodes[0], c.nodes[1], c.nodes[2]
	var token string

	c.run("init, typed at a terminal", func(t *testing.T) {
		begin := time.Now()
		// An empty line accepts the proposed name.
		out, err := n1.Script(stepContext(t), `echo | script -qec 'relevo init' /dev/null`)
		ok(t, err)
		t.Logf("after %.1f s:\n%s", time.Since(begin).Seconds(), out)
		m := regexp.MustCompile(`sudo relevo join ([0-9A-Z-]{30,})`).FindStringSubmatch(out)
		if m == nil || !strings.Contains(out, "Name of the cluster [home]") || !strings.Contains(out, "no Kubernetes") {
			t.Fatal("init printed no token, did not ask for the name, or does not say that there is no Kubernetes")
		}
		token = m[1]
		n1.types(t, "init", 0, "This host is already", "Nothing was created or changed")
		n1.changesNothing(t, "init")
	})

	c.run("a card with a token", func(t *testing.T) {
		_, err := n2.Script(stepContext(t), "mkdir -p /boot/firmware")
		ok(t, err)
		ok(t, n2.WriteFile(stepContext(t), "/boot/firmware/relevo-join.txt", []byte("# for the shed\r\n"+token+"\r\n"), 0o644))
		_, err = n2.Run(stepContext(t), "systemctl", "start", "relevo-firstboot.service")
		ok(t, err)
		ok(t, n2.WaitUnit(stepContext(t), "relevo.service", "active"))
		if _, err := n2.ReadFile(stepContext(t), "/boot/firmware/relevo-join.txt"); err == nil {
			t.Error("the token is still on the card")
		}
		log, err := n2.ReadFile(stepContext(t), "/boot/firmware/relevo-join.log")
		ok(t, err)
		journal, err := n2.Journal(stepContext(t), "relevo-firstboot.service", "relevo.service")
		ok(t, err)
		if !strings.Contains(string(log), "joined") || strings.Contains(string(log)+journal, token) {
			t.Errorf("the log %q does not say that the host joined, or the token is in the log or the journal", log)
		}
		ok(t, hosts.Until(within(t, time.Minute), "two members", func(ctx context.Context) error {
			var m api.Members
			if err := n2.ask(ctx, &m, "members"); err != nil {
				return err
			}
			if len(m.Members) != 2 {
				return fmt.Errorf("there are %+v", m.Members)
			}
			return nil
		}))
	})

	c.run("roles on a host", func(t *testing.T) {
		for _, add := range [][]string{{"useradd", "--groups", "relevo", "ann"}, {"useradd", "bob"}} {
			_, err := n1.Run(stepContext(t), add...)
			ok(t, err)
		}
		run := func(user string, args ...string) error {
			_, err := n1.runAs(stepContext(t), user, append([]string{"relevo"}, args...)...)
			return err
		}
		for _, args := range [][]string{{"members"}, {"history"}, {"history", "--audit"}, {"pause", "--why", "new switch"}, {"resume"}, {"acknowledge"}} {
			if err := run("ann", args...); err != nil && !strings.Contains(err.Error(), "exit status 3") {
				t.Errorf("an operator cannot %v: %v", args, err)
			}
		}
		for _, args := range [][]string{{"leave"}, {"remove", "n2"}, {"resume", "--force"}, {"step-down", "--force", "--wait", "0"}, {"failover", "--force", "--wait", "0"},
			{"access", "list"}, {"access", "create", "x", "-f", "/tmp/x"}, {"access", "revoke", "x"}, {"token", "create"}, {"token", "list"}} {
			wantDenied(t, run("ann", args...), "needs the role admin", args...)
		}
		for _, args := range [][]string{{"status"}, {"members"}, {"pause"}, {"leave"}} {
			wantDenied(t, run("bob", args...), "permission denied", args...)
		}
		// The configuration can give other users the status, and nothing else.
		_, err := n1.Script(stepContext(t), "echo 'access: {others: status}' >>/etc/relevo/relevo.yaml; systemctl restart relevo")
		ok(t, err)
		ok(t, hosts.Until(within(t, 30*time.Second), "others to see the status", func(ctx context.Context) error {
			_, err := n1.runAs(ctx, "bob", "relevo", "status")
			if err != nil && strings.Contains(err.Error(), "exit status 3") {
				return nil
			}
			return err
		}))
		for _, args := range [][]string{{"members"}, {"services"}, {"health"}, {"history"}, {"history", "--audit"}, {"explain"}} {
			wantDenied(t, run("bob", args...), "needs the role viewer", args...)
		}
		for _, args := range [][]string{{"pause"}, {"resume"}, {"step-down", "--wait", "0"}, {"failover", "--wait", "0"}, {"acknowledge"}} {
			wantDenied(t, run("bob", args...), "needs the role operator", args...)
		}
		for _, args := range [][]string{{"leave"}, {"remove", "n2"}, {"access", "list"}, {"token", "create"}} {
			wantDenied(t, run("bob", args...), "needs the role admin", args...)
		}
	})

	c.run("access from a host that is no member", func(t *testing.T) {
		for _, role := range []string{"viewer", "operator"} {
			_, err := n1.Run(stepContext(t), "relevo", "access", "create", role, "--role", role, "--ttl", "24h", "-f", "/root/"+role)
			ok(t, err)
			file, err := n1.ReadFile(stepContext(t), "/root/"+role)
			ok(t, err)
			ok(t, laptop.WriteFile(stepContext(t), "/root/"+role, file, 0o600))
		}
		run := func(role string, args ...string) error {
			_, err := laptop.Run(stepContext(t), append([]string{"relevo", "--context", "/root/" + role}, args...)...)
			if err != nil && strings.Contains(err.Error(), "exit status 3") {
				err = nil
			}
			return err
		}
		ok(t, run("viewer", "status"))
		ok(t, run("viewer", "members"))
		for _, args := range [][]string{{"pause"}, {"resume"}, {"acknowledge"}, {"step-down", "--wait", "0"}} {
			wantDenied(t, run("viewer", args...), "needs the role operator", args...)
		}
		ok(t, run("operator", "pause", "--why", "from the sofa"))
		ok(t, run("operator", "resume"))
		for _, args := range [][]string{{"leave"}, {"remove", "n2"}, {"failover", "--force", "--wait", "0"}, {"access", "list"}, {"token", "create"}} {
			wantDenied(t, run("operator", args...), "needs the role admin", args...)
		}
		_, err := n1.Run(stepContext(t), "relevo", "access", "revoke", "operator")
		ok(t, err)
		wantDenied(t, run("operator", "status"), "was revoked", "status")
		if out, err := n1.Run(stepContext(t), "journalctl", "-q", "--no-pager", "RELEVO_BY=ann", "RELEVO_OUTCOME=denied"); err != nil || !strings.Contains(out, "needs the role admin") {
			t.Errorf("the journal has no entry with RELEVO_BY=ann and RELEVO_OUTCOME=denied: %v %s", err, out)
		}
		var v api.Audit
		ok(t, n2.ask(stepContext(t), &v, "history", "--audit"))
		b, _ := json.Marshal(v)
		for _, want := range []string{`"by":"ann"`, "from the sofa", `"outcome":"denied"`, `"action":"access revoke","target":"operator","outcome":"done"`} {
			if !strings.Contains(string(b), want) {
				t.Errorf("the audit has no %s: %s", want, b)
			}
		}
	})

	c.run("the doctor, and a firewall", func(t *testing.T) {
		firewall := func(rules string) {
			t.Helper()
			ok(t, n1.pipe(stepContext(t), strings.NewReader(rules), "nft", "-f", "-"))
		}
		ports := func(what string, is func(f api.Finding) bool) {
			t.Helper()
			ok(t, hosts.Until(within(t, time.Minute), what, func(ctx context.Context) error {
				var found []api.Finding
				if err := n1.ask(ctx, &found, "doctor"); err != nil {
					return err
				}
				for _, f := range found {
					if f.Check == "ports" && is(f) {
						t.Logf("%s: %+v", what, f)
						return nil
					}
				}
				return fmt.Errorf("it found %+v", found)
			}))
		}
		ports("all ports open", func(f api.Finding) bool { return f.Result == api.FindingOK })
		// Like ufw, it keeps established connections.
		firewall(`table inet fw {
	chain input {
		type filter hook input priority 0; policy accept;
		udp dport 7945 drop
		ct state established,related accept
		tcp dport 7947 drop
	}
}`)
		ports("a firewall before two of them", func(f api.Finding) bool {
			return f.Result == api.FindingWrong && strings.Contains(f.What, "n2 does not get in at tcp 7947") && strings.Contains(f.What, "udp 7945") &&
				!strings.Contains(f.What, "tcp 7945") && strings.Contains(f.Do, "ufw allow 7947/tcp")
		})
		firewall("delete table inet fw\n")
		ports("all ports open again", func(f api.Finding) bool { return f.Result == api.FindingOK })
	})

	c.run("the doctor", func(t *testing.T) {
		var found []api.Finding
		// After a restart of the agent its announcement takes a while.
		ok(t, hosts.Until(within(t, time.Minute), "the doctor to find nothing wrong", func(ctx context.Context) error {
			found = nil
			if err := n1.ask(ctx, &found, "doctor"); err != nil {
				return err
			}
			results := map[string]api.Finding{}
			for _, f := range found {
				results[f.Check] = f
			}
			for _, check := range []string{"ports", "MTU", "clocks", "versions", "mDNS", "address", "card"} {
				if results[check].Result != api.FindingOK {
					return fmt.Errorf("%s: %+v", check, results[check])
				}
			}
			return nil
		}))
		for _, f := range found {
			t.Logf("%-8s %-14s %s", f.Result, f.Check, f.What)
		}
	})

	c.run("a card that was copied after its first start", func(t *testing.T) {
		own, err := n2.Run(stepContext(t), "cat", "/etc/machine-id")
		ok(t, err)
		theirs, err := n1.Run(stepContext(t), "cat", "/etc/machine-id")
		ok(t, err)
		told := func() string {
			t.Helper()
			s, err := n1.status(stepContext(t))
			ok(t, err)
			for _, p := range s.Problems {
				if strings.Contains(p.What, "machine-id") {
					return p.What
				}
			}
			return ""
		}
		ok(t, n2.WriteFile(stepContext(t), "/etc/machine-id", []byte(theirs), 0o444))
		if got := told(); got != "n1 and n2 have one machine-id: a card was copied after its first start" {
			t.Errorf("with the same machine-id on both hosts the status says %q", got)
		}
		ok(t, n2.WriteFile(stepContext(t), "/etc/machine-id", []byte(own), 0o444))
		if got := told(); got != "" {
			t.Errorf("with different machine-ids the status still says %q", got)
		}
	})

	c.run("a guest", func(t *testing.T) { guestTest(t, c) })
}
