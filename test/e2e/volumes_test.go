//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// The namespace "wiki" has a StatefulSet that serves the files of two claims: a local volume and a hostPath.
const (
	wikiPath    = "/api/v1/namespaces/wiki"
	wikiSet     = "/apis/apps/v1/namespaces/wiki/statefulsets"
	wikiURL     = "http://" + hosts.VIP + ":30095/"
	wikiData    = "/var/lib/relevo-apps/ns.wiki/data"
	storagePath = hosts.K3sDir + "/storage"
)

const wikiManifest = `{"metadata": {"name": "wiki"}, "spec": {"selector": {"matchLabels": {"app": "wiki"}},
"template": {"metadata": {"labels": {"app": "wiki"}}, "spec": {"terminationGracePeriodSeconds": 1,
	"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100,
		"preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [%q]}]}}]}},
	"containers": [{"name": "wiki", "image": %q, "command": ["sh", "-c", "ln -s pages /www/cgi-bin; httpd -p 8080 -h /www; while sleep %[4]g; do echo >>/www/pages/beat; done"],
		"volumeMounts": [{"name": "pages", "mountPath": "/www/pages"}, {"name": "media", "mountPath": "/www/media"}]}]}},
"volumeClaimTemplates": [{"metadata": {"name": "pages"}, "spec": %[3]s}, {"metadata": {"name": "media", "annotations": {"volumeType": "hostPath"}}, "spec": %[3]s}]}}`

const wikiClaim = `{"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "resources": {"requests": {"storage": "1Gi"}}}`

// wikiVolume is what local-path-provisioner creates.
const wikiVolume = `{"metadata": {"name": "pvc-%[1]s", "annotations": {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}},
"spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "persistentVolumeReclaimPolicy": "Delete",
	"claimRef": {"namespace": "wiki", "name": "%[1]s-wiki-0"}, %q: {"path": %q},
	"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [%q]}]}]}}}}`

// createWiki creates the namespace, and its volumes unless the cluster has a provisioner.
func (c *cluster) createWiki(t *testing.T, on *node, provisioner bool) {
	var err error
	c.kube, err = c.nodes[0].K3sAdmin(stepContext(t))
	ok(t, err)
	c.kubeDo(t, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "wiki"}}`)
	for claim, kind := range map[string]string{"pages": "local", "media": "hostPath"} {
		if dir := storagePath + "/pvc_wiki_" + claim + "-wiki-0"; !provisioner {
			on.must(t, "mkdir -p "+dir)
			c.kubeDo(t, http.MethodPost, "/api/v1/persistentvolumes", fmt.Sprintf(wikiVolume, claim, kind, dir, on.Name))
		}
	}
	c.kubeDo(t, http.MethodPost, wikiSet, fmt.Sprintf(wikiManifest, on.Name, hosts.Busybox, wikiClaim, hosts.Stretch(200*time.Millisecond).Seconds()))
	c.kubeDo(t, http.MethodPost, wikiPath+"/services", `{"metadata": {"name": "wiki"}, "spec": {"type": "NodePort", "selector": {"app": "wiki"}, "ports": [{"port": 8080, "nodePort": 30095}]}}`)
}

// writeWiki writes a text into both volumes, which are below dir.
func (n *node) writeWiki(t *testing.T, dir, text string) {
	t.Helper()
	n.must(t, fmt.Sprintf("for d in %s/*-wiki-0; do echo %s >$d/text; done", dir, text))
}

// waitWiki waits until the pod serves a text from both volumes. With "" it only has to run.
func (c *cluster) waitWiki(t *testing.T, want string) {
	t.Helper()
	pages := []string{"pages/text", "media/text"}
	if want == "" {
		pages = []string{"pages/beat"}
	}
	for _, page := range pages {
		ok(t, hosts.Until(within(t, 3*time.Minute), "the wiki to serve "+page, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, hosts.Stretch(time.Second))
			defer cancel()
			got, err := c.visitor("", "").request(ctx, http.MethodGet, wikiURL+page, "")
			if err == nil && strings.TrimSpace(got) != want {
				t.Fatalf("%s has %q, want %q", page, got, want)
			}
			return err
		}))
	}
}

func (c *cluster) wikiContainer(t *testing.T) string {
	return regexp.MustCompile(`"containerID":"[^"]+`).FindString(c.kubeDo(t, http.MethodGet, wikiPath+"/pods/wiki-0", ""))
}

// mirrorJob is an owner's backup of local-path's directory. It deletes from its mirror what it does not find.
const mirrorJob = "cd /; rsync -a --delete --one-file-system " + storagePath + "/ /root/mirror/"

// checkMirror runs mirrorJob, which has to save a text.
func (n *node) checkMirror(t *testing.T, text string) {
	t.Helper()
	// A file may change within a second and keep its size. With 24 one has vanished meanwhile.
	n.must(t, fmt.Sprintf("%s --checksum || [ $? = 24 ]; grep -qx '%s' /root/mirror/*/text", mirrorJob, text))
}

// startMirrorContainer gives a process local-path's directory with private mounts, as `docker run -v` does.
func (n *node) startMirrorContainer(t *testing.T) {
	n.must(t, "mkdir -p /root/source; systemd-run --unit=mirror-container unshare --mount --propagation private sh -c 'mount --rbind "+storagePath+" /root/source && exec sleep infinity'")
	n.waitPrints(t, "cat /proc/$(systemctl show -P MainPID mirror-container)/comm", "sleep")
}

// checkContainerMirror is checkMirror in that container.
func (n *node) checkContainerMirror(t *testing.T, text string) {
	t.Helper()
	const job = "nsenter --mount --target $(systemctl show -P MainPID mirror-container) rsync -a --delete --checksum /root/source/ /root/container-mirror/"
	n.must(t, fmt.Sprintf("%s || [ $? = 24 ]; grep -qx '%s' /root/container-mirror/*/text", job, text))
}

// protectAndMoveWiki leaves the wiki on another host, with the text "moved".
func (c *cluster) protectAndMoveWiki(t *testing.T, console, from, to *node) {
	c.waitWiki(t, "")
	from.writeWiki(t, storagePath, "first")
	console.waitPrints(t, "relevo status || true", "wiki/media-wiki-0, wiki/pages-wiki-0")
	console.types(t, "volume", 0, "wiki pages-wiki-0 "+from.Name, "kB no -")
	before := c.wikiContainer(t)
	from.startMirrorContainer(t)
	defer from.must(t, "systemctl stop mirror-container")
	console.types(t, "volume protect Wiki -y --every 1h --copy-on "+to.Name, 0, "old, on "+to.Name)
	console.changesNothing(t, "volume protect Wiki --copy-on "+to.Name)
	console.types(t, "volume", 0, "kB yes")
	to.must(t, "grep first "+path.Dir(wikiData)+"/copies/*/data/media-wiki-0/text")
	from.writeWiki(t, wikiData, "moved")
	from.checkMirror(t, "moved")
	from.checkContainerMirror(t, "moved")
	c.waitWiki(t, "moved")
	if now := c.wikiContainer(t); now != before || now == "" {
		t.Errorf("the pod was restarted: %s, and before %s", now, before)
	}
	console.types(t, "volume move wiki -y", 0, "are on "+to.Name)
	c.waitWiki(t, "moved")
	from.checkMirror(t, "moved")
	from.checkContainerMirror(t, "moved")
	to.checkMirror(t, "moved")
	if set := c.kubeDo(t, http.MethodGet, wikiSet+"/wiki", ""); !strings.Contains(set, `"generation":1,`) || strings.Contains(set, "relevo") {
		t.Errorf("the StatefulSet was changed: %s", set)
	}
}

// deployWithProvisioner deploys k3s with three candidates. A real k3s runs its own provisioner.
func (c *bareCluster) deployWithProvisioner(t *testing.T) {
	_, ofServer := hosts.K3sHere()
	c.nodes[0].k3sSettings(t, strings.Replace(ofServer, "local-storage, ", "", 1))
	c.found(t, c.nodes[1:]...)
	roles := "--voter n4"
	if c.n4Works {
		roles = "--master n1 --worker n4"
	}
	c.nodes[3].runsJob(t, "deploy k3s --yes --no-switchover "+roles+atVIP, func() {})
	var err error
	c.kube, err = c.nodes[0].K3sAdmin(stepContext(t))
	ok(t, err)
}

// newWikiCluster deploys k3s, and the wiki on n2.
func newWikiCluster(t *testing.T) *bareCluster {
	c := newBareCluster(t, hosts.Options{Apps: true})
	c.deployWithProvisioner(t)
	c.createWiki(t, c.nodes[1], hosts.RealK3s() != "")
	return c
}

// loseWiki cuts the power of the wiki's host. It returns the time from `relevo lost` until the wiki serves a text.
func (c *cluster) loseWiki(t *testing.T, console, on *node, text string) time.Duration {
	on.writeWiki(t, wikiData, text)
	console.types(t, "volume copy wiki", 0)
	c.powerOff(on)
	console.waitPrints(t, "relevo volume || true", "sudo relevo lost "+on.Name)
	c.auditWiki(t, console)
	defer c.auditWiki(t, console)
	begin := time.Now()
	console.types(t, "lost "+on.Name, 0, "the namespace wiki has a copy on")
	c.waitWiki(t, text)
	return time.Since(begin)
}

// counterManifest is a Deployment beside the wiki. It notes each of its starts.
const counterManifest = `{"metadata": {"name": "counter"}, "spec": {"selector": {"matchLabels": {"app": "counter"}},
"template": {"metadata": {"labels": {"app": "counter"}}, "spec": {"terminationGracePeriodSeconds": 1,
	"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100,
		"preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n3"]}]}}]}},
	"volumes": [{"name": "rows", "persistentVolumeClaim": {"claimName": "rows-wiki-0"}}],
	"containers": [{"name": "counter", "image": %q, "volumeMounts": [{"name": "rows", "mountPath": "/rows"}],
		"command": ["sh", "-c", "trap exit TERM; echo start >>/rows/starts; while sleep 0.2; do echo >>/rows/rows; done"]}]}}}}`

// gatherAndRestoreWiki adds a claim on n3 to the unprotected wiki on n1. It leaves all of them unprotected on n2.
func (c *cluster) gatherAndRestoreWiki(t *testing.T) {
	n3, n4 := c.nodes[2], c.nodes[3]
	if dir := storagePath + "/pvc_wiki_rows-wiki-0"; hosts.RealK3s() == "" {
		n3.must(t, "mkdir -p "+dir)
		c.kubeDo(t, http.MethodPost, "/api/v1/persistentvolumes", fmt.Sprintf(wikiVolume, "rows", "local", dir, "n3"))
	}
	c.kubeDo(t, http.MethodPost, wikiPath+"/persistentvolumeclaims", `{"metadata": {"name": "rows-wiki-0"}, "spec": `+wikiClaim+`}`)
	c.kubeDo(t, http.MethodPost, "/apis/apps/v1/namespaces/wiki/deployments", fmt.Sprintf(counterManifest, hosts.Busybox))
	n3.waitPrints(t, "cat "+storagePath+"/*rows-wiki-0/starts", "start")
	n4.types(t, "volume protect wiki -y --every 1h --on n3 --copy-on n2", 0, "Moves", "are on n3", "old, on n2")
	c.waitWiki(t, "returned")
	n3.must(t, "test -s /run/relevo/steps/eviction.json") // Its kubelet has told its thresholds.

	t.Log("the namespace is deleted, and the cluster restored")
	n4.must(t, "rm -rf "+stick+"/relevo-*")
	n4.types(t, "backup --no-start --applications=false "+stick, 0)
	n3.writeWiki(t, wikiData, "deleted")
	c.kubeDo(t, http.MethodDelete, wikiPath, "")
	n4.waitPrints(t, "relevo volume || true", "it has no claim any more")
	n4.types(t, "restore -y "+stick+"/relevo-*", 0)
	n4.waitPrints(t, "echo $(relevo volume | grep -c 'n3 .* yes') protected", "3 protected")
	n4.waitPrints(t, "relevo volume -o json || true", `"running"`)
	c.waitWiki(t, "deleted")

	t.Log("k3s is dead on the host of the volumes")
	n3.writeWiki(t, wikiData, "last")
	const dropIn = "/run/systemd/system/k3s-agent.service.d"
	n3.must(t, "mkdir -p "+dropIn+`; printf '[Unit]\nConditionPathExists=/dead\n' >`+dropIn+"/dead.conf; systemctl daemon-reload; systemctl stop k3s-agent; pidof httpd")
	n4.types(t, "volume move wiki -y", 0, "are on n2")
	n3.must(t, "! pidof httpd")
	c.waitWiki(t, "last")
	n3.must(t, "rm "+dropIn+"/dead.conf; systemctl daemon-reload; systemctl start k3s-agent")
	n4.types(t, "volume unprotect wiki -y --purge", 0, "are not protected")
}

// TestVolumes takes a StatefulSet through a move, the loss of its host, restores, and the end of its protection.
func TestVolumes(t *testing.T) {
	t.Parallel()
	c := newWikiCluster(t)
	n2, n3, n4 := c.nodes[1], c.nodes[2], c.nodes[3]
	n4.plugStick(t, 128)
	c.waitWiki(t, "")
	n4.types(t, "backup --no-start "+stick, 0, "lacks the unprotected data of wiki", "lacks the unprotected volumes wiki/media-wiki-0, wiki/pages-wiki-0")
	beforeProtection := strings.TrimSpace(n4.must(t, "ls "+stick+"/relevo-*"))
	c.protectAndMoveWiki(t, n4, n2, n3)
	n4.types(t, "backup --no-start "+stick, 0, "The data of wiki lies beside it")

	t.Log("the cluster is restored to when the volumes were on n2")
	n3.writeWiki(t, wikiData, "newer")
	n4.types(t, "restore -y "+beforeProtection, 0, "keep their present data")
	n4.waitPrints(t, "relevo volume -o json || true", `"running"`)
	c.waitWiki(t, "newer")

	t.Logf("the wiki answers %.1f s after `relevo lost`", c.loseWiki(t, n4, n3, "copied").Seconds())
	ok(t, n3.Boot(stepContext(t)))
	n4.waitPrints(t, "relevo status || true", "--accept-loss")
	n4.types(t, "volume restore wiki -y --to n1 --from "+stick+"/*ns.wiki*", 0, "are on n1")
	c.waitWiki(t, "moved")

	n1 := c.nodes[0]
	n4.types(t, "volume unprotect wiki -y --purge", 0, "are not protected")
	n1.writeWiki(t, storagePath, "returned")
	c.kubeDo(t, http.MethodDelete, wikiPath+"/pods/wiki-0?gracePeriodSeconds=0", "")
	ok(t, hosts.Until(within(t, 2*time.Minute), "a new pod", func(context.Context) error {
		if pods := c.kubeDo(t, http.MethodGet, wikiPath+"/pods", ""); !strings.Contains(pods, `"ready":true`) {
			return errors.New(pods)
		}
		return nil
	}))
	c.waitWiki(t, "returned")
	n4.types(t, "volume", 0, "pages-wiki-0 n1", "no, accepted")
	c.gatherAndRestoreWiki(t)
	if hosts.RealK3s() != "" { // The provisioner owns the volumes again.
		c.kubeDo(t, http.MethodDelete, wikiPath, "")
		n2.waitPrints(t, "echo $(ls "+storagePath+" | wc -l) left", "0 left")
	}
	c.waitNoProblems()
}
