//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	shopPath = "/api/v1/namespaces/shop"
	shopDir  = "/var/lib/relevo-apps/ns.shop"
)

// shop is the release of TestChart, and what it has to hold.
type shop struct {
	*chartCluster
	rows    []int // of each replica
	uploads string
}

// TestChart takes a Helm release with PostgreSQL through what its owner would do to it, and counts its rows.
func TestChart(t *testing.T) {
	t.Parallel()
	s := &shop{chartCluster: newChartCluster(t)}
	s.console.plugStick(t, 128)
	for _, part := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"spread claims are protected", s.protectSpread},
		{"a second replica lands elsewhere", s.scale},
		{"the namespace is deleted and restored", s.deleteNamespace},
		{"the release is installed anew, moved and restored", s.reinstall},
		{"the web server crashes until its database is up", s.moveSlowDatabase},
		{"the second host is nearly full", s.loseToFullHost},
	} {
		if !t.Failed() { // Each part builds on the one before.
			s.run(part.name, part.run)
		}
	}
}

// check checks all data, and adds rows that tell this moment from the earlier ones.
func (s *shop) check(t *testing.T) {
	t.Helper()
	for i, rows := range s.rows {
		s.shopDatabase(i).wantRows(t, rowCount{rows, rows})
		ok(t, s.shopDatabase(i).insert(t.Context(), 100+i))
		s.rows[i] += 100 + i
	}
	if id := s.uploadsID(t); id != s.uploads {
		t.Fatalf("the uploads are %q, want %q", id, s.uploads)
	}
}

// underWrites types a command that must lose no row of the first database.
func (s *shop) underWrites(t *testing.T, args string, texts ...string) {
	t.Helper()
	db := s.shopDatabase(0)
	end := db.keepInserting(t)
	if said := s.console.types(t, args, 0, texts...); strings.Contains(said, "not fully protected") {
		t.Error("it ends with advice that is outdated")
	}
	rows := end()
	if rows.acknowledged == s.rows[0] {
		t.Error("no row was written meanwhile")
	}
	s.rows[0] = db.wantRows(t, rows)
}

func (s *shop) protectSpread(t *testing.T) {
	s.installShop(t)
	s.rows, s.uploads = []int{0}, s.uploadsID(t)
	s.check(t)
	db, web := s.hostOfClaim(t, "data-db-0"), s.hostOfClaim(t, "uploads")
	if db == web {
		t.Fatalf("the scheduler has put both claims on %s", db)
	}
	s.underWrites(t, "volume protect shop -y --every 1h", "uploads from "+web+" to "+db, "are on "+db)
	s.waitShopProtected(t, 2)
	s.check(t)
}

func (s *shop) scale(t *testing.T) {
	s.installShop(t, "database.replicas=2")
	s.rows = append(s.rows, 0)
	s.check(t)
	home := s.hostOfClaim(t, "data-db-0")
	if s.hostOfClaim(t, "data-db-1") == home {
		t.Fatalf("the scheduler has put the new claim on %s, too", home)
	}
	s.followAdvice(t, "status", "volume protect shop --on "+s.hostOfClaim(t, "data-db-1")) // Replicas are gathered only on request.
	s.waitShopProtected(t, 3)
	s.check(t)
}

// backUp returns a new backup of the cluster.
func (s *shop) backUp(t *testing.T) string {
	s.console.must(t, "rm -rf "+stick+"/relevo-*")
	s.console.types(t, "backup --no-start --applications=false "+stick, 0)
	return s.console.must(t, "ls "+stick+"/relevo-*")
}

func (s *shop) deleteNamespace(t *testing.T) {
	backup := s.backUp(t)
	s.check(t)
	s.kubeDo(t, http.MethodDelete, shopPath, "")
	s.waitKube(t, "/api/v1/namespaces", "the namespace to go", func(list string) bool { return !strings.Contains(list, `"shop"`) })
	s.console.waitPrints(t, "relevo volume || true", "it has no claim any more")
	s.console.types(t, "restore -y "+backup, 0)
	s.waitShopProtected(t, 3)
	s.check(t)
}

// reinstall replaces the claim of the Deployment. Helm leaves those of the StatefulSet.
func (s *shop) reinstall(t *testing.T) {
	backup, former := s.backUp(t), s.uploads
	s.helm(t, "uninstall shop -n shop")
	s.installShop(t, "database.replicas=2")
	if s.uploads = s.uploadsID(t); s.uploads == former {
		t.Fatal("the new claim has the former data")
	}
	before := s.gatherUploads(t)
	s.check(t)
	s.underWrites(t, "volume move shop -y", "are on "+before.CopyBoard)
	s.console.types(t, "restore -y "+backup, 0)
	// The pod of the second installation answers until its kubelet has seen the restore.
	ok(t, hosts.Until(within(t, 4*time.Minute), "the former uploads", func(context.Context) error {
		if s.uploads = s.uploadsID(t); s.uploads != former {
			return fmt.Errorf("they are %q, want %q", s.uploads, former)
		}
		return nil
	}))
	s.check(t)
	s.gatherUploads(t)
	s.check(t)

	s.console.types(t, "volume copy shop", 0)
	now := s.waitShopProtected(t, 3)
	newest := "cd $(ls -dv " + shopDir + "/copies/*/data | tail -1); "
	if got := s.node(now.CopyBoard).must(t, newest+"find . -maxdepth 1 -type l; cat uploads/id data-db-[01]/pg/PG_VERSION"); got != former+"18\n18" {
		t.Fatalf("the copy has %q, want no link, the uploads %q and two databases", got, former)
	}
}

// gatherUploads waits until all claims are protected. That needs a command if the uploads are on another host.
func (s *shop) gatherUploads(t *testing.T) api.App {
	t.Helper()
	if s.hostOfClaim(t, "uploads") != s.hostOfClaim(t, "data-db-0") {
		s.followAdvice(t, "volume", "volume protect shop") // While a claim lacks its earlier data, status advises only on that.
	}
	return s.waitShopProtected(t, 3)
}

// followAdvice types what a command advises for claims on several hosts.
func (s *shop) followAdvice(t *testing.T, command, advised string) {
	t.Helper()
	s.console.waitPrints(t, "relevo "+command+" | tr -s ' \n' ' '", "relevo "+advised+"` brings them together")
	s.underWrites(t, advised+" -y", "Moves")
}

func (s *shop) moveSlowDatabase(t *testing.T) {
	s.installShop(t, "database.replicas=2", "database.startSeconds=15")
	to := s.waitShopProtected(t, 3).CopyBoard
	s.underWrites(t, "volume move shop -y", "are on "+to)
	if web := s.kubeDo(t, http.MethodGet, shopPath+"/pods?labelSelector=app%3Dweb", ""); strings.Contains(web, `"restartCount":0`) || !strings.Contains(web, `"ready":true`) {
		t.Errorf("the web server has not crashed, or is not ready: %s", web)
	}
	if now := s.waitShopProtected(t, 3); now.Board != to || now.Failed != nil {
		t.Errorf("after the move to %s it is %+v", to, now)
	}
	s.check(t)
}

// loseToFullHost leaves a host room for one copy, but not for the data beside it.
func (s *shop) loseToFullHost(t *testing.T) {
	was := s.waitShopProtected(t, 3)
	on := s.node(was.Board)
	if on == s.console {
		s.console.types(t, "volume move shop -y", 0)
		was = s.waitShopProtected(t, 3)
		on = s.node(was.Board)
	}
	full := s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool { return n != on && n.Name != was.CopyBoard })]
	s.kubeDo(t, http.MethodPost, "/api/v1/namespaces/default/pods", fmt.Sprintf(bystanderPod, full.Name, hosts.Postgres))
	s.waitKube(t, bystanderPath, "the bystander to run", func(pod string) bool { return strings.Contains(pod, `"ready":true`) })
	full.must(t, "rm -rf "+shopDir+"/copies")
	on.must(t, "head -c 300M /dev/urandom >"+shopDir+"/data/uploads/film")
	s.console.types(t, "volume copy shop", 0)
	size, total := on.number(t, "du -sb "+shopDir+"/data | cut -f1"), full.number(t, "df -B1 --output=size / | tail -1")
	threshold := total * evictionPercent / 100
	full.leaveFree(t, threshold+total/50+size*5/4) // relevo keeps a fiftieth as its margin

	s.console.types(t, "volume protect shop -y --copy-on "+full.Name, 0, "before its disk is too full for Kubernetes", "old, on "+full.Name)
	s.powerOff(on)
	s.console.waitPrints(t, "relevo volume || true", "sudo relevo lost "+on.Name)
	s.console.types(t, "lost "+on.Name, 0, "the namespace shop has a copy on "+full.Name)
	s.check(t)
	if free := full.freeBytes(t); free < threshold {
		t.Errorf("%s has %d MB free, and its kubelet wants %d", full.Name, free>>20, threshold>>20)
	}
	if events := s.kubeDo(t, http.MethodGet, "/api/v1/events", ""); strings.Contains(events, "EvictionThresholdMet") || strings.Contains(events, `"Evicted"`) {
		t.Errorf("a kubelet has begun to evict pods: %s", events)
	}

	t.Log("the control: a second copy of the data would have been too much")
	full.leaveFree(t, full.freeBytes(t)-size)
	s.waitKube(t, "/api/v1/events", "an eviction", func(events string) bool { return strings.Contains(events, `"Evicted"`) })
}

// bystanderPod has nothing to do with the shop, and brings its image to a host.
const (
	bystanderPath = "/api/v1/namespaces/default/pods/bystander"
	bystanderPod  = `{"metadata": {"name": "bystander"}, "spec": {"nodeName": %q, "containers": [{"name": "a", "image": %q, "command": ["sleep", "9999"]}]}}`
)

func (c *chartCluster) waitKube(t *testing.T, path, what string, is func(string) bool) {
	t.Helper()
	ok(t, hosts.Until(within(t, 3*time.Minute), what, func(context.Context) error {
		if text := c.kubeDo(t, http.MethodGet, path, ""); !is(text) {
			return fmt.Errorf("%s is %.2000s", path, text)
		}
		return nil
	}))
}

func (n *node) number(t *testing.T, script string) int64 {
	t.Helper()
	number, err := strconv.ParseInt(n.must(t, script), 10, 64)
	ok(t, err)
	return number
}

func (n *node) freeBytes(t *testing.T) int64 {
	return n.number(t, "sync -f /; df -B1 --output=avail / | tail -1")
}

// leaveFree fills the host's card but for some bytes.
func (n *node) leaveFree(t *testing.T, bytes int64) {
	n.must(t, fmt.Sprintf("fallocate -l %d $(mktemp -p /root)", n.freeBytes(t)-bytes))
}
