//go:build e2e

package e2e

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// settingsTests changes the master's configuration as a playbook would, rightly and wrongly. None of that may disturb
// the control plane.
func settingsTests(t *testing.T, c *cluster) {
	const dropIn = "/etc/relevo/relevo.d/50-mine.yaml"
	m := c.nodes[0]
	before := c.controlPlaneState(m)
	lacks := func(code api.Code) func(api.Status) bool {
		return func(s api.Status) bool { return !lists(code)(s) }
	}

	t.Log("a key that needs a restart, and has to be alike")
	m.must(t, "echo 'kubernetes: {namespaces: [default]}' >"+dropIn+"; echo 'dns: {listen: 127.0.0.1:5300}' >>"+dropIn)
	m.types(t, "config show", 0, dropIn+":2")
	m.types(t, "config check", 0, "restart relevo", "dns.listen")
	m.must(t, "systemctl reload relevo")
	m.waitUntil(t, "to name the keys that wait", lists(api.CodeRestartPending))
	m.must(t, "systemctl restart relevo")
	m.waitUntil(t, "to use the new settings", lacks(api.CodeRestartPending))
	c.voter().waitUntil(t, "to compare the candidates", lists(api.CodeSettingsDiffer))

	t.Log("an edit that a drop-in overrides")
	m.must(t, "echo 'backup: {folder: /root/there}' >>"+dropIn+"; mkdir /root/elsewhere")
	m.types(t, "backup --nightly --no-start /root/elsewhere", 1, dropIn+":3")
	m.must(t, "rmdir /root/elsewhere")

	t.Log("a file that only another user can read")
	m.must(t, "chown nobody:nogroup "+dropIn+"; chmod 600 "+dropIn)
	m.types(t, "config check", 1, "chown root")
	m.must(t, "rm "+dropIn)

	t.Log("a template without the section that init wrote")
	m.must(t, `cd /etc/relevo; cp -p relevo.yaml /root/good.yaml; awk '/^[^ #]/ { skip = /^candidate:/ } !skip' /root/good.yaml >relevo.yaml`)
	m.types(t, "config check", 1, "candidate: false")
	m.must(t, "! systemctl restart relevo")
	m.waitUntil(t, "to go on with the earlier settings", lists(api.CodeConfig))
	m.must(t, "cp -p /root/good.yaml /etc/relevo/relevo.yaml; systemctl restart relevo")

	c.voter().waitUntil(t, "to find the candidates alike", lacks(api.CodeSettingsDiffer))
	c.waitReady(time.Minute, m.Name, c.term)
	c.checkUndisturbed(t, m, before)
}
