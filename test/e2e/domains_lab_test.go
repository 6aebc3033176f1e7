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

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
)

// routerScript joins the networks of home (10.77), school (10.78) and town (10.79). The school is behind NAT, and
// nobody can call it.
const routerScript = `ip address add 10.78.0.254/24 dev eth0; ip address add 10.79.0.254/24 dev eth0
nft 'add table ip router
add chain ip router cut { type filter hook forward priority 0; }
add chain ip router wall { type filter hook forward priority 1; }
add rule ip router wall ip daddr 10.78.0.0/24 ct state new drop
add chain ip router out { type nat hook postrouting priority 100; }
add rule ip router out ip saddr 10.78.0.0/24 ip daddr != { 10.78.0.0/24, 224.0.0.0/4 } masquerade'`

// route makes a host that router.
func (n *node) route(t *testing.T) {
	for key, value := range map[string]string{"ip_forward": "1", "conf/all/send_redirects": "0", "conf/eth0/send_redirects": "0"} {
		ok(t, n.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/"+key, []byte(value), 0) })) // of its network namespace
	}
	n.sh(t, routerScript)
}

// sh runs a script that has to succeed.
func (n *node) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := n.Script(stepContext(t), script)
	ok(t, err)
	return strings.TrimSpace(out)
}

// waitPrints runs a script until its output has a text, and returns when that was.
func (n *node) waitPrints(t *testing.T, script, want string) time.Time {
	t.Helper()
	ok(t, hosts.Until(within(t, 2*time.Minute), fmt.Sprintf("`%s` on %s to print %q", script, n.Name, want), func(ctx context.Context) error {
		if out, err := n.Script(ctx, script); !strings.Contains(out, want) {
			spareEmulator()
			return fmt.Errorf("it prints %q (%v)", out, err)
		}
		return nil
	}))
	return time.Now()
}

// servePage answers at port 8080 with the host's name.
func (n *node) servePage(t *testing.T) {
	var l net.Listener
	ok(t, n.Do(func() (err error) { l, err = net.Listen("tcp4", ":8080"); return err }))
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "page of ", n.Name) })}
	go s.Serve(l)
	t.Cleanup(func() { s.Close() })
}

// offerPage makes that page a service.
func (n *node) offerPage(t *testing.T, name string, published bool) {
	text := fmt.Sprintf("{name: %s, type: _http._tcp, port: 8080, txt: {path: /}, domains: %v}\n", name, published)
	ok(t, n.WriteFile(t.Context(), "/etc/relevo/services.d/"+name+".yaml", []byte(text), 0o644))
}

// foundDomain boots hosts and makes a cluster without Kubernetes of them. The first answers DNS. network has the
// first three numbers of their addresses; "" = they stay in the lab's.
func (c *cluster) foundDomain(ctx context.Context, deb, name, network string, nodes ...*node) error {
	var g errgroup.Group
	for i, n := range nodes {
		script := fmt.Sprintf("echo 'cluster: %s' >/etc/relevo/relevo.yaml\n", name)
		if network != "" {
			script += fmt.Sprintf("ip -4 address flush dev eth0; ip address add %s.%d/24 dev eth0; ip route replace default via %[1]s.254\n", network, i+1)
			script += fmt.Sprintf("echo 'join: [%s.1]' >>/etc/relevo/relevo.yaml\n", network)
		}
		if i == 0 {
			script += "echo 'dns: {listen: 0.0.0.0}' >>/etc/relevo/relevo.yaml; relevo init --another --no-start; systemctl start --no-block relevo"
		}
		g.Go(func() error {
			err := n.Boot(ctx)
			if err == nil {
				err = c.installDeb(ctx, n, deb)
			}
			if err == nil {
				_, err = n.Script(ctx, script)
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, n := range nodes[1:] {
		invitation, err := nodes[0].inviteServer(ctx, n)
		if err == nil {
			err = n.pipe(ctx, strings.NewReader(invitation), "sh", "-c", "relevo join - && systemctl start --no-block relevo")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// peerWith has n accept an invitation of another domain, which a mail has wrapped.
func (n *node) peerWith(t *testing.T, inviter *node) {
	t.Helper()
	line := inviter.sh(t, "relevo domain invite")
	// The inviter opens its port a moment after the invitation, and each domain needs a voter that signs.
	notConnected := refusals{"accept the invitation of "}
	out := n.repeat(t, "domain accept "+line[:72]+" "+line[72:], notConnected, whileAgentStarts)
	if !strings.Contains(out, "know each other") {
		t.Fatal("it does not say that the domains know each other")
	}
}
