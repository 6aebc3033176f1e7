//go:build e2e

package e2e

import (
	"net"
	"net/http"
	"testing"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

const (
	hookAddress = "127.0.0.1:8099"
	hookURL     = "http://" + hookAddress + "/hook"
)

// walkLab is the cluster of TestShortWalks, with what the walks have created on it so far.
type walkLab struct {
	*bareCluster
	master, standby *node // the two candidates
	console         *node // only votes
	spare           *node // has the package, and is no member
	vip             string

	hasK3s     bool
	hasWiki    bool
	hasWebhook bool
	reader     *visitor // of the application notes; nil = that is not installed
}

// openWalkLab returns a lab without hosts. The caller closes it.
func openWalkLab(t *testing.T) *walkLab {
	lab := hosts.OpenLab(t, hosts.Options{K3s: true, Apps: true})
	return &walkLab{bareCluster: &bareCluster{cluster: &cluster{lab: lab}}, vip: hosts.VIP}
}

// attach gives the lab to a walk, until that ends. For the first one it creates a cluster of three hosts without
// Kubernetes, which have a route into k3s's default networks.
func (w *walkLab) attach(t *testing.T) {
	w.t = t
	w.lab.Use(t)
	if w.hasWebhook { // A late message of the last walk needs its receiver, or commands end with a warning.
		w.serveWebhook(t)
	}
	if w.nodes == nil {
		w.bootBare(t, debFile(t, version))
		w.master = w.nodes[0]
		w.standby = w.nodes[1]
		w.console = w.nodes[2]
		w.spare = w.nodes[3]
		w.nodes = w.nodes[:3]
		_, ofServer := hosts.K3sHere()
		w.master.k3sSettings(t, ofServer)
		w.each(t, "ip route add unreachable 10.42.0.0/15")
		w.found(t, w.standby, w.console)
	}
	w.serveRelease(t)
	w.startAudit(hosts.K3sUnit)
}

// swapCandidates records that the standby has become the master.
func (w *walkLab) swapCandidates() { w.master, w.standby = w.standby, w.master }

// needK3s deploys k3s, unless an earlier walk has.
func (w *walkLab) needK3s(t *testing.T) {
	if !w.hasK3s {
		w.console.runsJob(t, deployTwoCandidates+" --yes", func() {})
		w.hasK3s = true
	}
}

// needServices creates the application notes and the protected wiki on a host, unless earlier walks have left them
// there. second gets their copies.
func (w *walkLab) needServices(t *testing.T, on, second *node) {
	w.needK3s(t)
	if w.reader == nil {
		w.installNotes(t, on, second)
		w.console.repeat(t, "app copy notes", whileVolumeIsBusy)
	}
	if !w.hasWiki {
		w.createWiki(t, on, false)
		w.waitWiki(t, "")
		on.writeWiki(t, storagePath, "first")
		w.console.repeat(t, "volume protect wiki -y --every 1h --copy-on "+second.Name, whileVolumeIsBusy, whileHostIsAway)
		w.console.repeat(t, "volume copy wiki", whileVolumeIsBusy) // so that a restore has a choice
		w.hasWiki = true
	}
}

// installNotes installs the application, and writes the note "first".
func (w *walkLab) installNotes(t *testing.T, on, second *node) {
	w.console.putNotes(t, "notes")
	logins := w.console.installs(t, "notes --on "+on.Name+" --copy-on "+second.Name)
	w.reader = new(w.visitor("guest", logins[0]))
	on.writeNote(t, "first")
}

// needWebhook adds a target for notifications, unless an earlier walk has.
func (w *walkLab) needWebhook(t *testing.T) {
	if !w.hasWebhook {
		w.serveWebhook(t)
		w.master.must(t, "relevo notify add "+hookURL)
		w.hasWebhook = true
	}
}

// serveWebhook answers at hookAddress on the loopback of each member that is on, until t ends.
func (c *cluster) serveWebhook(t *testing.T) *inbox.Inbox {
	in := new(inbox.Inbox)
	for _, n := range c.nodes {
		if !n.On() {
			continue
		}
		var listener net.Listener
		ok(t, n.Do(func() (err error) {
			listener, err = net.Listen("tcp4", hookAddress)
			return err
		}))
		server := &http.Server{Handler: in}
		go server.Serve(listener)
		t.Cleanup(func() { server.Close() })
	}
	return in
}
