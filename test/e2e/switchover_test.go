//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// waitStandbyFresh waits until a host is a ready standby and less than 1000 revisions behind.
func (c *cluster) waitStandbyFresh(name string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 2*time.Minute), name+" to be a ready standby", func(ctx context.Context) error {
		s, err := c.nodes[3].status(ctx)
		if err != nil {
			return err
		}
		for _, b := range s.Standbys {
			if b.Node == name && b.Ready && b.LagRevisions != nil && *b.LagRevisions < 1000 {
				return nil
			}
		}
		return fmt.Errorf("the standbys are %+v", s.Standbys)
	}))
}

// inode returns the number of a file on a host, which a rename keeps.
func (n *node) inode(ctx context.Context, path string) (string, error) {
	out, err := n.Run(ctx, "stat", "-c", "%i", path)
	return strings.TrimSpace(out), err
}

// watchHeir is called before a planned change. The function that it returns is called after it, and checks that
// the datastore of the old master has become its copy, in the place of one that it would have had to fetch.
func (c *cluster) watchHeir(t *testing.T, old *node, datastore, copyName string) (check func()) {
	inode, err := old.inode(stepContext(t), datastore)
	ok(t, err)
	return func() {
		t.Helper()
		begin := time.Now()
		// Until the voters know that its successor serves, it is ready with its own datastore.
		ok(t, hosts.Until(within(t, 2*time.Minute), "the datastore of "+old.Name+" to become its copy", func(ctx context.Context) error {
			got, err := old.inode(ctx, "/var/lib/relevo/replica/"+copyName)
			if err == nil && got != inode {
				err = fmt.Errorf("the copy is the file %s, and the datastore was %s", got, inode)
			}
			return err
		}))
		c.waitStandbyFresh(old.Name)
		t.Logf("%s is a ready standby %.1f s after its successor was seen to serve", old.Name, time.Since(begin).Seconds())
		if out, err := c.nodes[3].Run(within(t, 2*time.Minute), "relevo", "replica", "verify", old.Name); err != nil || !strings.Contains(out, "equal") {
			t.Errorf("the copy on %s was not found equal: %v\n%s", old.Name, err, out)
		}
		if out, err := old.Run(stepContext(t), "relevo", "diff-lost"); err != nil {
			t.Errorf("diff-lost on %s: %v\n%s", old.Name, err, out)
		}
	}
}

// switchoverTests checks that planned changes of the master lose no write.
func switchoverTests(t *testing.T, c *cluster) {
	to, n4 := c.nodes[1], c.nodes[3]
	c.waitSteady(time.Minute)
	inf := c.startInformer(n4)

	c.run("dry run", func(t *testing.T) {
		var out string
		ok(t, hosts.Until(within(t, 2*time.Minute), n4.Name+" to know the versions of the master's programs", func(ctx context.Context) (err error) {
			out, err = n4.Run(ctx, "relevo", "switchover", "--dry-run", "--to", to.Name)
			if err == nil && strings.Contains(out, "unknown programs") {
				err = errors.New("it does not know them: " + out)
			}
			return err
		}))
		t.Logf("%s", out)
		for _, check := range []string{"quorum", "pause", "master", "standby", "data", "identity", "version", "programs", "units", "space", "certificates", "health", "virtual IP", "inhibitors"} {
			if !slices.ContainsFunc(strings.Split(out, "\n"), func(l string) bool {
				return strings.HasPrefix(l, "ok      "+check) || check == "health" && strings.Contains(l, check)
			}) {
				t.Errorf("the check %q is not ok", check)
			}
		}
		// Programs that the tests build have no version.
		if !strings.Contains(out, "kine of an unknown version on both, kube-apiserver "+hosts.APIVersion()+" on both") {
			t.Error("the dry run does not compare the versions of the programs")
		}
		// A missing unit on the standby has to prevent the switchover.
		_, err := to.Run(stepContext(t), "systemctl", "mask", "kine.service")
		if err != nil { // the unit is a file in /etc
			_, err = to.Script(stepContext(t), "mv /etc/systemd/system/kine.service /root; systemctl daemon-reload")
			ok(t, err)
		}
		out, err = n4.Run(stepContext(t), "relevo", "switchover", "--dry-run", "--to", to.Name)
		var exit *exec.ExitError
		if !errors.As(err, &exit) || exit.ExitCode() != 3 || !strings.Contains(out, "kine.service is not-found") {
			t.Errorf("the dry run with a unit missing on %s: %v, want exit status 3 and the unit's name\n%s", to.Name, err, out)
		}
		if _, err := n4.Run(stepContext(t), "relevo", "switchover", "--to", to.Name); err == nil || !strings.Contains(err.Error(), "not switched over: units") {
			t.Errorf("a switchover with a unit missing on %s was not refused: %v", to.Name, err)
		}
		_, err = to.Script(stepContext(t), "mv /root/kine.service /etc/systemd/system/; systemctl daemon-reload")
		ok(t, err)
	})

	c.run("under writes", func(t *testing.T) {
		ws := c.startWriters(n4, "switch")
		begin := time.Now()
		ws[0].waitFor(t, 300, time.Minute)
		t.Logf("%.0f writes/s before", float64(ws.count())/time.Since(begin).Seconds())
		checkHeir := c.watchHeir(t, c.nodes[0], hosts.Datastore, "state.db")
		out, err := n4.Run(within(t, 2*time.Minute), "relevo", "switchover", "--to", to.Name, "--why", "test")
		ok(t, err)
		checkHeir()
		t.Log(strings.TrimSpace(out))
		c.waitMaster(time.Minute, to.Name, c.term+1)
		ws[0].waitFor(t, 50, time.Minute)
		if missing := ws.check(c, n4); len(missing) > 0 {
			t.Errorf("a switchover lost %d writes: %v", len(missing), missing)
		}
		c.checkCache(inf, n4)
		out, err = n4.Run(stepContext(t), "relevo", "history")
		ok(t, err)
		t.Log(out)
		if !strings.Contains(out, "switchover asked for by root@n4: test; "+to.Name+" has everything: revision") || !strings.Contains(out, "equal checksum") {
			t.Error("the history lacks who asked, or the comparison of the data")
		}
	})

	c.run("reboot of the master", func(t *testing.T) {
		c.waitSteady(time.Minute)
		ws := c.startWriters(n4, "reboot")
		ws[0].waitFor(t, 200, time.Minute)
		checkHeir := c.watchHeir(t, to, hosts.Datastore, "state.db")
		_, err := to.Run(stepContext(t), "systemctl", "reboot")
		ok(t, err)
		m := c.waitMasterSeenBy(time.Minute, n4, c.term+2)
		ws[0].waitFor(t, 50, time.Minute)
		if missing := ws.check(c, n4); len(missing) > 0 {
			t.Errorf("a reboot lost %d writes: %v", len(missing), missing)
		}
		checkHeir()
		c.waitReady(2*time.Minute, m, c.term+2)
		c.checkCache(inf, n4)
		var h api.History
		ok(t, n4.ask(stepContext(t), &h, "history"))
		t.Logf("the history says: %s", h.Changes[0].Reason)
		if h.Changes[0].Automatic || !strings.Contains(h.Changes[0].Reason, "has everything: revision") {
			t.Errorf("a reboot of the master was not a planned change: %+v", h.Changes[0])
		}
	})
}
