//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

// listenOnSwitch opens a port that all hosts reach, and that no power cut affects.
func (c *cluster) listenOnSwitch() (l net.Listener) {
	ok(c.t, c.lab.Do(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprintf("%s:0", hosts.SwitchIP))
		return err
	}))
	c.t.Cleanup(func() { l.Close() })
	return l
}

// startNtfy runs an ntfy server that requires a login, and returns an access token.
func (n *node) startNtfy(t *testing.T) string {
	binary, err := hosts.Ntfy(t.Context(), os.Stderr)
	ok(t, err)
	ok(t, n.CopyIn(stepContext(t), binary, "/usr/local/bin/ntfy", 0o755))
	n.must(t, `mkdir /etc/ntfy; printf 'listen-http: ":2586"\nauth-file: /root/users.db\nauth-default-access: read-only\n' >/etc/ntfy/server.yml; systemd-run ntfy serve`)
	n.waitPrints(t, "curl -sS http://127.0.0.1:2586/v1/health", "true")
	return n.must(t, "NTFY_PASSWORD=unused ntfy user add --role admin ann >&2; ntfy token add ann 2>&1 | grep -o 'tk_[a-z0-9]*'")
}

// TestNotify sends to each kind of target from the agent's sandbox.
func TestNotify(t *testing.T) {
	t.Parallel()
	c := newCluster(t, commonOptions)
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	token := n4.startNtfy(t)
	var in inbox.Inbox
	web, mail := c.listenOnSwitch(), c.listenOnSwitch()
	go http.Serve(web, &in)
	go in.ServeSMTP(mail, inbox.SMTP{})
	paths := []string{"/s3cret", "/bot1:s3cret/sendMessage", inbox.MailPath}
	allGet := func(count int, text string) {
		t.Helper()
		begin := time.Now()
		for _, path := range paths {
			ok(t, hosts.Until(within(t, 2*time.Minute), text+" at "+path, func(context.Context) error {
				if got := in.At(path); len(got) != count || !strings.Contains(got[count-1].Body, text) {
					return fmt.Errorf("it has %+v", got)
				}
				return nil
			}))
		}
		t.Logf("after %.0f s:\n%s", time.Since(begin).Seconds(), in.At(inbox.MailPath)[count-1].Body)
		n4.waitPrints(t, "curl -sS 'http://127.0.0.1:2586/s3cret/json?poll=1' | tail -1", text)
	}

	ok(t, n3.WriteFile(stepContext(t), "/etc/relevo/hooks.d/note", []byte("#!/bin/sh\n[ $RELEVO_EVENT != problem ] || echo $RELEVO_STATUS $RELEVO_NODE >>/root/problems\n"), 0o755))
	n2.fails(t, fmt.Sprintf("relevo notify add ntfy+http://%s:2586/s3cret >&2", n4.IP), "403 Forbidden")
	t.Log(n2.must(t, fmt.Sprintf(`set -e
relevo notify remove ntfy --yes
echo http://%s@%s:2586/s3cret | relevo notify add
relevo notify add 'smtp://%s?to=ann@example.org'
relevo notify add http://%[4]s/s3cret
relevo notify add 'http://%[4]s/bot1:s3cret/sendMessage?chat_id=5'
relevo notify add --heartbeat http://%[4]s/ping`, token, n4.IP, mail.Addr(), web.Addr())))
	allGet(1, "relevo reports here")
	n3.waitPrints(t, "relevo notify list", "sends the notifications")
	t.Log(n3.must(t, "relevo notify list"))

	c.waitSteady(2 * time.Minute)
	ok(t, n1.PowerCut(stepContext(t)))
	allGet(2, "the network of n1")
	n3.waitPrints(t, "cat /root/problems", "began n1")
	ok(t, n1.Boot(stepContext(t)))
	allGet(3, "Resolved: n1 is back")
	if len(in.At("/ping")) < 2 {
		t.Error("no heartbeat after its test")
	}
	if public := n2.must(t, "journalctl; relevo history --audit; relevo notify -o json"); strings.Contains(public, "s3cret") || strings.Contains(public, token) {
		t.Errorf("a secret is in:\n%s", public)
	}

	// Only the backup has the targets afterwards.
	n4.must(t, "mkdir -p "+stick)
	n4.plugStick(t, 64)
	file := n4.backUp(t, stick).File
	board := c.bareBoard(t, commonOptions, "n5")
	ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(n1, n2, n3)...))
	board.must(t, "relevo init --yes --restore "+carry(t, n4, file, board))
	if out := board.must(t, "relevo notify test"); strings.Count(out, "accepted the test") != 5 {
		t.Errorf("after the restore:\n%s", out)
	}
}
