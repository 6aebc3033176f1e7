//go:build e2e

package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
)

const householdServices = `- {name: Photo album, type: _http._tcp, port: 2342, description: Pictures of the family}
- {name: Music, type: _http._tcp, port: 4533, description: Records and radio}
- {name: Wiki, type: _http._tcp, port: 8080, description: Recipes and notes, txt: {path: /wiki}}
- {name: Printer, type: _ipp._tcp, port: 631}
`

// webTest uses the page as a person does: from the package, in Chromium with the CA installed, by keyboard.
func webTest(t *testing.T, c *cluster) {
	master, standby, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	on := func(n *node, script string) string {
		t.Helper()
		out, err := n.Script(stepContext(t), script)
		ok(t, err)
		return out
	}
	deb := filepath.Join(filepath.Dir(debFile(t, version)), "relevo-web_"+version+"_all.deb")
	for _, n := range c.nodes {
		ok(t, c.installDeb(stepContext(t), n, deb))
	}
	link := regexp.MustCompile(`https://\S+`).FindString
	printed := on(n4, "relevo web login tablet --role admin")
	t.Log(printed)
	ca := on(n4, "curl -sSfk https://127.0.0.1:7443/ca.crt")
	if block, _ := pem.Decode([]byte(ca)); block == nil || !strings.Contains(strings.Join(strings.Fields(printed), ""), fmt.Sprintf("itsCA%X", sha256.Sum256(block.Bytes))) {
		t.Error("the CA that the page offers does not have the printed fingerprint")
	}
	if out := on(n4, "for c in status pause; do setpriv --reuid relevo-web --regid relevo --clear-groups relevo $c 2>&1 || true; done"); strings.Count(out, "relevo-web has none") != 2 {
		t.Errorf("the user of the page has a role: %s", out)
	}
	ok(t, hosts.Until(within(t, time.Minute), "the announcement of the page", func(ctx context.Context) error {
		out, err := master.Browse(ctx, "_http._tcp")
		if err == nil && !regexp.MustCompile(`relevo.032on.032home.*;`+n4.IP.String()+`;7443;`).MatchString(out) {
			err = fmt.Errorf("it shows %s", out)
		}
		return err
	}))

	b := browser.Start(t, browser.Options{Hosts: []string{n4.IP.String(), hosts.VIP}, CA: []byte(ca), In: c.lab.Do})
	b.Open("http://" + n4.IP.String() + ":7443/")
	b.See("sudo relevo web login")
	b.Miss(master.Name)
	b.Open(link(printed))
	b.See(master.Name + " is the master;")
	const services = "/etc/relevo/services.d/household.yaml"
	ok(t, master.WriteFile(stepContext(t), services, []byte(householdServices), 0o644))
	b.Wait(`document.querySelector('a[href="http://` + master.IP.String() + `:2342/"]')?.innerText.includes('Photo album')`)
	b.Miss("Deploy k3s") // the cluster has its own units
	b.Inspect("overview")
	b.Press("Services")
	b.See("relevo on home") // found in the LAN
	b.Inspect("services")

	t.Log("a failover, seen live")
	b.Press("Overview")
	c.powerOff(master)
	next := c.waitMasterSeenBy(time.Minute, n4, c.term+1)
	b.See(next + " is the master;")
	b.See(next + " took over")
	b.Wait(`[...document.querySelectorAll('.down')].some(e => /Photo album.*Stopped answering/s.test(e.innerText))`)
	b.Inspect("failover")
	b.Press("Hosts")
	b.See("Check its power")
	b.See(n4.IP.String())
	b.See("B/s")
	b.Press(next)
	b.Wait("document.querySelector('.chart')")
	b.Inspect("boards")
	ok(t, master.Boot(stepContext(t)))
	b.Press("Events")
	b.See(next + " took over")
	b.See("The host " + master.Name + " stopped answering.")
	b.See("Photo album\u2069 stopped.")
	b.Press("Why?")
	b.Wait("document.querySelector('.sights li')")
	b.Inspect("events")

	t.Log("orders")
	b.Press("Overview")
	b.Press("Invite a host")
	b.Press("Invite a host")
	b.See("sudo relevo join ")
	b.Inspect("invite")
	b.Press("Close")
	on(master, "rm "+services)
	b.Miss("Photo album")
	b.Press("Pause failover")
	b.Type("Reason", "dusting")
	b.Press("Pause failover")
	b.See("Done")
	b.Press("Close")
	b.See("It works, and failover is paused.")
	b.Press("Resume failover")
	b.Press("Resume failover")
	b.See("Done")
	b.Press("Close")
	if audit := on(standby, "relevo history --audit"); !regexp.MustCompile(`tablet.*pause.*dusting`).MatchString(audit) {
		t.Errorf("the audit does not name the session:\n%s", audit)
	}

	t.Log("the agent beside the page goes away")
	on(n4, "systemctl stop relevo; systemctl restart relevo-web")
	b.Wait(`/As n[123] sees it/.test(document.body.innerText)`)
	on(n4, "systemctl start relevo")
	c.waitReady(2*time.Minute, next, 0)
	on(standby, "relevo access revoke tablet; relevo rotate tokens")
	b.See("The session of this browser has ended.")

	t.Log("a switchover, on a page that follows the virtual IP")
	c.waitStandbyFresh(master.Name)
	b.Open(link(on(c.node(next), "relevo web login desk --role operator --at "+hosts.VIP)))
	b.Press("Hosts")
	b.Press(master.Name)
	b.Press("Switch over: " + master.Name)
	b.See(master.Name + " can take over from " + next)
	b.Inspect("switchover")
	b.Press("Make " + master.Name + " the master")
	b.See("As " + master.Name + " sees it")
	b.Miss("is handing over")
	b.Press("Close")
	c.waitReady(2*time.Minute, master.Name, c.term+2)
	t.Log("memory of the page:", on(c.node(next), "grep -E 'RssAnon|VmRSS' /proc/$(systemctl show -P MainPID relevo-web)/status"))
	b.Press("Log out")
	b.Press("Log out")
	b.See("sudo relevo web login")
	if list := on(master, "relevo access list"); strings.Contains(list, "desk") {
		t.Errorf("the access outlives the logout:\n%s", list)
	}
	for _, n := range c.nodes {
		on(n, "dpkg --purge relevo-web && ! getent passwd relevo-web && ! ls -d /var/lib/relevo-web")
	}
}
