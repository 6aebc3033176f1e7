//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// pair is a release of the chart pair, in a namespace of its name.
type pair struct {
	*chartCluster
	name   string
	port   int
	record string // as commands name it
}

// TestReinstall protects Helm releases of two parts, and installs them anew in the ways that replace their claims.
func TestReinstall(t *testing.T) {
	t.Parallel()
	c := newChartCluster(t)
	c.console.plugStick(t, 128)
	shop := &pair{chartCluster: c, name: "shop", port: 30110, record: "shop/shop"}
	apart := &pair{chartCluster: c, name: "apart", port: 30120, record: "apart/web"}
	whole := &pair{chartCluster: c, name: "whole", port: 30130, record: "whole"}
	shop.installOn(t, "n2")
	whole.installOn(t, "n3")
	apart.install(t, "webOn=n2", "dbOn=n3")

	c.run("a release stays together, or the plan warns", func(t *testing.T) {
		c.console.types(t, "volume protect whole -y --copy-on n1 --every 7m", 0)
		c.console.types(t, "workloads protect --all --auto-failover -y", 0, "db, web of the Helm release shop stay together as shop/shop", "its --every 7m ends",
			"not copied at the same instant as db of its Helm release apart, since they are on different hosts")
		shop.waitIn(t, "n2")
		whole.waitIn(t, "n3")
	})
	c.run("it moves as one", func(t *testing.T) {
		c.console.repeat(t, "volume move shop/web --to n3 -y", whileVolumeIsBusy)
		shop.waitIn(t, "n3")
	})
	c.run("helm uninstall and install", func(t *testing.T) {
		earlier := shop.id(t, 0)
		shop.uninstall(t)
		shop.installOn(t, "n3")
		since := shop.id(t, 0)
		c.node("n3").waitPrints(t, "cat /var/lib/relevo-apps/ns.shop.shop/data/uploads/id", since) // Until it joins, a claim keeps its own directory.
		shop.recall(t, earlier, "n3")
		if aside := c.node("n3").must(t, "cat /var/lib/relevo-apps/ns.shop.shop/aside-*/uploads/id"); aside != since {
			t.Errorf("%q was set aside, want %q", aside, since)
		}
		if mode := c.node("n3").must(t, "stat -c %a /var/lib/relevo-apps/ns.shop.shop/data/uploads"); mode != "777" {
			t.Errorf("the directory has the mode %s, and had 777", mode)
		}
	})
	c.run("twice, and then on another host", func(t *testing.T) {
		earlier, db := shop.id(t, 0), shop.id(t, 1)
		shop.uninstall(t)
		shop.installOn(t, "n3")
		shop.uninstall(t)
		shop.install(t, "webOn=n1")
		shop.recall(t, earlier, "n1")
		shop.waitID(t, 1, db)
	})
	c.run("the new start is accepted", func(t *testing.T) {
		apart.uninstall(t)
		apart.install(t, "webOn=n2", "dbOn=n3")
		apart.waitWarned(t)
		c.console.types(t, "workloads accept-loss apart/web", 0, "goes on without the earlier data of uploads")
		c.console.changesNothing(t, "workloads accept-loss apart/web")
		apart.waitUnwarned(t)
	})
	c.run("the namespace is deleted, and returns on another host", func(t *testing.T) {
		web, db := whole.id(t, 0), whole.id(t, 1)
		c.kubeDo(t, http.MethodDelete, "/api/v1/namespaces/whole", "")
		c.waitKube(t, "/api/v1/namespaces", "the namespace to go", func(list string) bool { return !strings.Contains(list, `"whole"`) })
		whole.installOn(t, "n2")
		whole.waitIn(t, "n2")
		whole.recall(t, web, "n2")
		whole.waitID(t, 1, db)
	})
	c.run("a restore of the cluster keeps the choice of fences", func(t *testing.T) {
		const maps = "/api/v1/namespaces/kube-system/configmaps"
		c.console.types(t, "backup --no-start --applications=false "+stick, 0)
		c.kubeDo(t, http.MethodPost, maps, `{"metadata": {"name": "relevo-fenced-services"}, "data": {"Deployment_later_films": "agreed"}}`)
		c.console.types(t, "restore -y "+c.console.must(t, "ls "+stick+"/relevo-*"), 0)
		c.waitKube(t, maps, "the consent", func(list string) bool { return strings.Contains(list, "Deployment_later_films") })
	})
	c.run("the host with the earlier data is lost", func(t *testing.T) {
		whole.waitIn(t, "n2")
		earlier := whole.id(t, 0)
		whole.uninstall(t)
		whole.installOn(t, "n2")
		to := whole.waitIn(t, "n2").CopyBoard
		whole.waitWarned(t)
		c.console.waitPrints(t, "relevo volume whole | tr -s ' \n' ' '", "it fails over to")
		c.powerOff(c.node("n2"))
		whole.waitIn(t, to)
		c.console.types(t, "volume restore whole --copy earlier -y", 0, "the earlier data on n2 is out of reach")
		whole.waitID(t, 0, earlier)
	})
}

// install installs the release. values are for --set.
func (p *pair) install(t *testing.T, values ...string) {
	t.Helper()
	values = append(values, "image="+hosts.Busybox, fmt.Sprint("port=", p.port))
	p.helm(t, fmt.Sprintf("install %s /root/charts/pair -n %[1]s --create-namespace --timeout 2m --set %s", p.name, strings.Join(values, ",")))
}

// installOn has the scheduler choose a host, without tying the pods to it.
func (p *pair) installOn(t *testing.T, host string) {
	t.Helper()
	cordon := func(on bool) {
		for _, n := range p.nodes[:3] { // n4 only votes.
			p.kubeDo(t, http.MethodPatch, "/api/v1/nodes/"+n.Name, fmt.Sprintf(`{"spec": {"unschedulable": %v}}`, on && n.Name != host))
		}
	}
	cordon(true)
	defer cordon(false)
	p.install(t)
}

// uninstall deletes the claim of the Deployment. Helm leaves that of the StatefulSet.
func (p *pair) uninstall(t *testing.T) {
	t.Helper()
	p.helm(t, "uninstall "+p.name+" -n "+p.name)
}

func (p *pair) askID(ctx context.Context, part int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	id, err := p.visitor("", "").request(ctx, http.MethodGet, fmt.Sprintf("http://%s:%d/id", hosts.VIP, p.port+part), "")
	return strings.TrimSpace(id), err
}

// id returns what tells the volume of the Deployment (0) or the StatefulSet (1) from any other.
func (p *pair) id(t *testing.T, part int) (id string) {
	t.Helper()
	ok(t, hosts.Until(within(t, time.Minute), "an answer of "+p.name, func(ctx context.Context) (err error) {
		id, err = p.askID(ctx, part)
		return err
	}))
	return id
}

func (p *pair) waitID(t *testing.T, part int, want string) {
	t.Helper()
	ok(t, hosts.Until(within(t, time.Minute), "the earlier data of "+p.name, func(ctx context.Context) error {
		if id, err := p.askID(ctx, part); id != want {
			return fmt.Errorf("it has %q (%v), want %q", id, err, want)
		}
		return nil
	}))
}

// waitIn waits until both claims are protected in the release's one record, and run on a host.
func (p *pair) waitIn(t *testing.T, host string) (app api.App) {
	t.Helper()
	p.waitShop(t, p.name+" to run on "+host, func(all api.Volumes) bool {
		i := slices.IndexFunc(all.Namespaces, func(a api.App) bool { return api.AppPath(a.Name) == p.record })
		if i < 0 {
			return false
		}
		app = all.Namespaces[i]
		others := slices.DeleteFunc(slices.Clone(all.Volumes), func(v api.Volume) bool { return v.App == app.Name && v.Protected })
		return app.State == api.AppRunning && app.Board == host && len(all.Volumes)-len(others) == 2
	})
	return app
}

// waitWarned waits until the three lists say that the release runs without its earlier data, and what to type.
func (p *pair) waitWarned(t *testing.T) {
	t.Helper()
	for _, list := range []string{"status", "workloads", "volume"} {
		p.console.waitPrints(t, "relevo "+list+" | tr -s ' \n' ' '", "`sudo relevo volume restore "+p.record+" --copy earlier`")
		if said, _ := p.console.says(t, list); !strings.Contains(strings.Join(strings.Fields(said), " "), "runs without its earlier data") {
			t.Errorf("`relevo %s` does not say that it runs without its earlier data", list)
		}
	}
}

func (p *pair) waitUnwarned(t *testing.T) {
	t.Helper()
	p.console.waitPrints(t, "{ relevo status; relevo workloads; relevo volume; } | tr -s ' \n' ' ' | grep -q 'earlier data' || echo none", "none")
}

// recall types the advised command, and checks that the Deployment then has its earlier data, on a host.
func (p *pair) recall(t *testing.T, earlier, host string) {
	t.Helper()
	if p.id(t, 0) == earlier {
		t.Fatal("the new claim has the earlier data")
	}
	p.waitWarned(t)
	p.console.repeat(t, "volume restore "+p.record+" --copy earlier -y", whileVolumeIsBusy)
	p.waitID(t, 0, earlier)
	p.waitIn(t, host)
	p.waitUnwarned(t)
}
