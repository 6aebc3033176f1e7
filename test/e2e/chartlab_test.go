//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// evictionPercent is the share of a card below which the kubelets of a chartCluster evict pods. It is higher than
// any default, so relevo has to ask for it.
const evictionPercent = 20

// chartCluster is k3s on four hosts with cards, with local-path-provisioner. Its console has helm, and the charts of
// testdata/charts.
type chartCluster struct {
	*bareCluster
	console *node
}

func newChartCluster(t *testing.T) *chartCluster {
	return newChartClusterOn(t, hosts.Options{CardMB: 6000})
}

// newChartClusterOn is newChartCluster with other cards, or on slow hosts, of which n4 is a worker.
func newChartClusterOn(t *testing.T, o hosts.Options) *chartCluster {
	o.Apps, o.Charts = true, true
	bare := newBareCluster(t, o)
	bare.n4Works = len(o.Slow) > 0
	return deployForCharts(t, bare)
}

// deployForCharts deploys k3s, the provisioner and helm.
func deployForCharts(t *testing.T, bare *bareCluster) *chartCluster {
	c := &chartCluster{bareCluster: bare, console: bare.nodes[3]}
	for _, n := range c.nodes {
		n.k3sSettings(t, fmt.Sprintf("kubelet-arg+: [eviction-hard=nodefs.available<%d%%%%]\n", evictionPercent))
	}
	c.deployWithProvisioner(t)
	if c.n4Works {
		c.endRehearsals(t)
	}

	helm, err := hosts.Helm(t.Context(), os.Stderr)
	ok(t, err)
	ctx := stepContext(t)
	ok(t, c.console.CopyIn(ctx, helm, "/usr/local/bin/helm", 0o755))
	ok(t, c.console.WriteFile(ctx, "/root/.kube/config", []byte(c.nodes[0].must(t, "relevo kubernetes config")), 0o600))
	ok(t, fs.WalkDir(os.DirFS("testdata"), "charts", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return c.console.CopyIn(ctx, "testdata/"+name, "/root/"+name, 0o644)
	}))
	if hosts.RealK3s() == "" {
		c.helm(t, "install provisioner /root/charts/provisioner -n kube-system --set image="+hosts.Provisioner+",helper="+hosts.Busybox)
	}
	return c
}

// helm runs a command, and waits until its objects are ready or gone.
func (c *chartCluster) helm(t *testing.T, args string) {
	t.Helper()
	t.Log("helm " + args)
	_, err := c.console.Script(within(t, 6*time.Minute), "helm --kubeconfig /root/.kube/config "+args+" --wait")
	ok(t, err)
}

// installShop installs or upgrades the chart shop in the namespace shop. values are for --set.
func (c *chartCluster) installShop(t *testing.T, values ...string) {
	t.Helper()
	c.helm(t, "upgrade --install shop /root/charts/shop -n shop --create-namespace --set "+strings.Join(append(values, "image="+hosts.Postgres), ","))
}

// shopDatabase returns a client on the LAN for one replica.
func (c *chartCluster) shopDatabase(replica int) database {
	return database{c.lab, fmt.Sprintf("%s:%d", hosts.VIP, 30100+replica)}
}

// uploadsID waits until the shop's web server answers, and returns what tells its volume from any other.
func (c *chartCluster) uploadsID(t *testing.T) (id string) {
	t.Helper()
	ok(t, hosts.Until(within(t, 4*time.Minute), "the shop's web server", func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		id, err = c.visitor("", "").request(ctx, http.MethodGet, "http://"+hosts.VIP+":30099/id", "")
		return err
	}))
	return id
}

// waitShop waits until the shop's volumes are in some state, and no work on them is under way.
func (c *chartCluster) waitShop(t *testing.T, what string, is func(api.Volumes) bool) (v api.Volumes) {
	t.Helper()
	ok(t, hosts.Until(within(t, 4*time.Minute), what, func(ctx context.Context) error {
		client, err := c.console.agent()
		if err != nil {
			return err
		}
		defer client.Close()
		if v, err = client.Volumes(ctx); err == nil && (!is(v) || slices.ContainsFunc(v.Namespaces, func(a api.App) bool { return a.Work != nil })) {
			text, _ := json.Marshal(v)
			err = fmt.Errorf("they are %s", text)
		}
		return err
	}))
	return v
}

// waitShopProtected waits until the shop runs, and has so many claims, which are all protected.
func (c *chartCluster) waitShopProtected(t *testing.T, claims int) api.App {
	t.Helper()
	return c.waitShop(t, fmt.Sprint(claims, " protected claims"), func(v api.Volumes) bool {
		return len(v.Volumes) == claims && len(v.Namespaces) == 1 && v.Namespaces[0].State == api.AppRunning &&
			!slices.ContainsFunc(v.Volumes, func(v api.Volume) bool { return !v.Protected })
	}).Namespaces[0]
}

// hostOfClaim waits until relevo knows the host of a claim.
func (c *chartCluster) hostOfClaim(t *testing.T, claim string) (host string) {
	t.Helper()
	c.waitShop(t, "the host of "+claim, func(all api.Volumes) bool {
		for _, v := range all.Volumes {
			if v.Claim == claim {
				host = v.Host
			}
		}
		return host != ""
	})
	return host
}
