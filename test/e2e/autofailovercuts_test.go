//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestAutoFailoverCuts cuts the power at chosen moments of a copy, a move and a shutdown. The wiki has to run again by itself.
func TestAutoFailoverCuts(t *testing.T) {
	t.Parallel()
	l := newAutoWiki(t, hosts.Options{}, shortTTL)
	l.part("the namespace is protected", l.protectWiki)
	l.part("a routine copy is noted in a Lease", l.checkRoutineCopy)
	l.part("the target of a move, after the last copy", l.cutTargetOfMove)
	l.part("the host, in a shutdown before a drain", l.cutInShutdown)
	l.part("the host, in the last copy of a move", l.cutSourceOfMove)
	l.part("the host, before it has deleted an ended pod", l.cutBeforeDeletion)
	l.part("the master, as a copy of its own data begins", l.cutAsCopyBegins)
}

// holdScript runs in the place of a root step, and delays those that /run/hold names.
const holdScript = `while grep -sqf /run/hold /run/relevo/steps/$1.order; do touch /run/held; sleep 0.05; done
exec /usr/bin/relevo step $1`

// holdStep keeps a root step from beginning until releaseStep or the next boot.
func (n *node) holdStep(t *testing.T, name string) {
	ok(t, n.WriteFile(stepContext(t), "/root/hold", []byte(holdScript), 0o644))
	n.must(t, `dir=/run/systemd/system/relevo-step@.service.d; mkdir -p $dir; rm -f /run/held
printf '[Service]\nExecStart=\nExecStart=/bin/sh /root/hold %%i\n' >$dir/hold.conf; systemctl daemon-reload
echo '"name":"`+name+`"' >/run/hold`)
}

func (n *node) waitHeld(t *testing.T)    { n.waitPrints(t, "ls /run/held || true", "held") }
func (n *node) releaseStep(t *testing.T) { n.must(t, "rm /run/hold") }

// beginOn gives an order for a protected namespace, and does not wait for its work.
func (n *node) beginOn(ctx context.Context, namespace string, verb api.Verb, spec api.AppSpec) error {
	client, err := n.agent()
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Do(ctx, api.Order{Verb: verb, To: api.NamespaceApp(namespace), App: &spec})
	return err
}

func (n *node) beginOnWiki(t *testing.T, verb api.Verb) {
	ok(t, n.beginOn(stepContext(t), "wiki", verb, api.AppSpec{}))
}

// armedApart returns the roles once the master is neither the wiki's host nor its second one.
func (l *autoLab) armedApart(t *testing.T) autoRoles {
	r := l.waitArmed(t)
	l.makeMaster(t, l.candidateBeside(r.host, r.second))
	return l.waitArmed(t)
}

// comesBackOn waits for the wiki on a host after a power cut, and then boots the other.
func (l *autoLab) comesBackOn(t *testing.T, on, lost *node, cut time.Time) {
	l.waitServing(t, on)
	t.Logf("the wiki answers on %s %.1f s after the cut", on.Name, time.Since(cut).Seconds())
	ok(t, lost.Boot(within(t, 3*time.Minute)))
	l.waitArmed(t)
	l.waitObject(t, "/api/v1/nodes/"+lost.Name, `"taints"`, false)
}

// checkRoutineCopy checks that a scheduled copy leaves the record as it is.
func (l *autoLab) checkRoutineCopy(t *testing.T) {
	const record = "/api/v1/namespaces/kube-system/configmaps/relevo-volumes-wiki"
	const lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/relevo-volumes-wiki"
	l.voter().types(t, "volume copy wiki --every 15s", 0)
	r := l.waitArmed(t)
	awaitCopy := func() {
		last := r.master.waitProtected(t, "no work", func(a api.App) bool { return a.Work == nil }).Copied
		r.host.writeWiki(t, wikiData, "routine")
		r.master.waitProtected(t, "a scheduled copy", func(a api.App) bool { return a.Copied.After(last) })
	}
	awaitCopy() // The images have been fetched by then.
	before := l.kubeDo(t, http.MethodGet, record, "")
	awaitCopy()
	awaitCopy()
	if now := l.kubeDo(t, http.MethodGet, record, ""); now != before {
		t.Errorf("the record has changed from %s to %s", before, now)
	}
	var stored storage.ConfigMap
	ok(t, json.Unmarshal([]byte(before), &stored))
	l.waitObject(t, lease, `"uid":"`+stored.Metadata.UID, true)
	l.waitObject(t, lease, `\"amends\":\"`+stored.Metadata.ResourceVersion, true)
	l.voter().types(t, "volume copy wiki --every 1m", 0)
}

func (l *autoLab) cutTargetOfMove(t *testing.T) {
	r := l.armedApart(t)
	r.second.holdStep(t, steps.Activate)
	r.master.beginOnWiki(t, api.VerbAppMove)
	r.second.waitHeld(t)
	l.comesBackOn(t, r.host, r.second, l.powerOff(r.second))
}

func (l *autoLab) cutInShutdown(t *testing.T) {
	r := l.armedApart(t)
	r.second.holdStep(t, steps.Take)
	r.host.writeWiki(t, wikiData, "shutdown")
	r.host.must(t, "systemctl --no-block poweroff")
	r.master.waitProtected(t, "the last copy", func(a api.App) bool { return a.Work != nil && a.Work.Step == "copy" })
	r.second.waitHeld(t)
	l.powerOff(r.host)
	r.second.releaseStep(t)
	r.master.waitProtected(t, "the copy to fail", func(a api.App) bool { return a.Work == nil || a.Work.Step != "copy" })
	ok(t, r.host.Boot(within(t, 3*time.Minute)))
	l.waitServing(t, r.host)

	l.kubeDo(t, http.MethodPatch, "/api/v1/nodes/"+r.host.Name, `{"spec": {"unschedulable": true}}`)
	l.kubeDo(t, http.MethodDelete, wikiPath+"/pods/wiki-0", "")
	l.waitServing(t, r.second)
	l.checkOneInstance(t)
	l.kubeDo(t, http.MethodPatch, "/api/v1/nodes/"+r.host.Name, `{"spec": {"unschedulable": false}}`)
	l.waitServing(t, r.host)
}

func (l *autoLab) cutSourceOfMove(t *testing.T) {
	r := l.armedApart(t)
	r.master.types(t, "volume copy wiki", 0)
	// The pod writes as it ends, so only the copy after that has something to transfer.
	r.host.must(t, "systemd-run sh -c 'tail -s 0.05 --pid="+r.host.wikiProcess(t)+" -f /dev/null; echo last >"+wikiData+"/media-wiki-0/last'")
	r.second.holdStep(t, steps.Take)
	r.master.beginOnWiki(t, api.VerbAppMove)
	r.second.waitHeld(t)
	cut := l.powerOff(r.host)
	r.second.releaseStep(t)
	l.comesBackOn(t, r.second, r.host, cut)
}

func (l *autoLab) cutBeforeDeletion(t *testing.T) {
	r := l.armedApart(t)
	cut := l.powerOff(r.host)
	// The test writes what the kubelet has reported at that moment.
	l.kubeDo(t, http.MethodDelete, wikiPath+"/pods/wiki-0", "")
	l.kubeDo(t, http.MethodPatch, wikiPath+"/pods/wiki-0/status", `{"status": {"phase": "Succeeded"}}`)
	l.comesBackOn(t, r.second, r.host, cut)
}

func (l *autoLab) cutAsCopyBegins(t *testing.T) {
	l.makeMaster(t, l.waitArmed(t).host)
	r := l.waitArmed(t)
	r.second.holdStep(t, steps.Take)
	r.host.writeWiki(t, wikiData, "uncopied")
	r.master.beginOnWiki(t, api.VerbAppCopy)
	r.second.waitHeld(t)
	cut := l.powerOff(r.host)
	r.second.releaseStep(t)
	l.comesBackOn(t, r.second, r.host, cut)
}
