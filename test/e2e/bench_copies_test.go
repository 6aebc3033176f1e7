//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	sqliteDir = shopData + "/uploads/sqlite"
	// sqliteShell runs in sqliteDir, on the host or in a pod.
	sqliteShell = "./ld-* --library-path . ./sqlite3 -cmd '.timeout 60000' db"
	// sqliteLoad commits some ten times a second, while the file rows has their number.
	sqliteLoad = `cd /uploads/sqlite; while sleep 0.2; do [ -s rows ] || continue
while read -r rows <rows; do
	echo "begin; update large set text = hex(randomblob(480)) where id = (select 1 + abs(random()) % $rows); insert into log values (hex(randomblob(16))); commit;"
	sleep 0.1
done | ` + sqliteShell + "; done"
	sqliteManifest = `{"metadata": {"name": "sqlite"}, "spec": {"selector": {"matchLabels": {"app": "sqlite"}},
"template": {"metadata": {"labels": {"app": "sqlite"}}, "spec": {"terminationGracePeriodSeconds": 1, "securityContext": {"runAsUser": 0},
	"volumes": [{"name": "uploads", "persistentVolumeClaim": {"claimName": "uploads"}}],
	"containers": [{"name": "sqlite", "image": %q, "command": ["sh", "-c", %q], "volumeMounts": [{"name": "uploads", "mountPath": "/uploads"}]}]}}}}`
)

// copyRow is one measurement. The rows of a database grow, so that each builds on the one before.
type copyRow struct {
	database   string
	megabytes  int
	every      string
	copies     int
	rsync, cut bool // afterwards rsync copies the same changes; the host loses power
}

func (r copyRow) String() string {
	return fmt.Sprintf("%s, %d MB, %s", r.database, r.megabytes, r.every)
}

var copyRows = []copyRow{
	{database: "SQLite", megabytes: 100, every: "15s", copies: 3, rsync: true},
	{database: "SQLite", megabytes: 1000, every: "15s", copies: 3, rsync: true},
	{database: "SQLite", megabytes: 5000, every: "15s", copies: 3},
	{database: "PostgreSQL", megabytes: 1000, every: "15s", copies: 3, rsync: true},
	{database: "PostgreSQL", megabytes: 1000, every: "1m", copies: 1, cut: true},
}

// copyBench has both databases on the worker n4, and their copies on n2.
type copyBench struct {
	*autoBench
	autoRoles
	rows       []string
	sqliteRows int
}

// changedBlocks measures copies of large files that change. EVENTS= is a regular expression for the rows, and SHRINK=
// divides their sizes. With either, the results are only printed.
func (b *bench) changedBlocks(p func(string, ...any)) {
	wanted, err := regexp.Compile("(?i)" + os.Getenv("EVENTS"))
	ok(b.t, err)
	shrink, _ := strconv.Atoi(os.Getenv("SHRINK"))
	c := &copyBench{autoBench: new(autoBench)}
	b.t.Run("changed blocks", func(t *testing.T) {
		c.autoBench = newAutoBench(t)
		c.autoRoles = c.waitArmed(t)
		c.installSQLite(t)
		for _, row := range copyRows {
			if wanted.MatchString(row.String()) {
				row.megabytes /= max(1, shrink)
				c.run(row.String(), func(t *testing.T) { c.measure(t, row) })
			}
		}
	})
	if os.Getenv("EVENTS") != "" || shrink > 1 || b.t.Failed() {
		p = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	p("| data, `--every` | copies | longest interval, s | median copy, s | longest, s | rsync, s | longest pause, s | written on the first host, MB | on the second |\n|---|---|---|---|---|---|---|---|---|")
	for _, row := range c.rows {
		p("%s", row)
	}
	for _, row := range c.cuts {
		p("\n%s\n%s", cutsHead, row)
	}
}

// copySQLite puts this machine's sqlite3 and its libraries into a directory.
func (n *node) copySQLite(t *testing.T, dir string) {
	ctx := within(t, 5*time.Minute)
	ok(t, hosts.Install(ctx, os.Stderr, map[string]string{"/usr/bin/sqlite3": "sqlite3"}))
	libraries, err := exec.CommandContext(ctx, "ldd", "/usr/bin/sqlite3").Output()
	ok(t, err)
	for _, file := range append(regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1), "/usr/bin/sqlite3") {
		ok(t, n.CopyIn(ctx, file, dir+"/"+path.Base(file), 0o755))
	}
}

// installSQLite puts sqlite3 into a volume, and starts the pod that runs it.
func (c *copyBench) installSQLite(t *testing.T) {
	c.host.copySQLite(t, sqliteDir)
	var err error
	c.kube, err = c.nodes[0].K3sAdmin(stepContext(t))
	ok(t, err)
	c.kubeDo(t, http.MethodPost, "/apis/apps/v1/namespaces/shop/deployments", fmt.Sprintf(sqliteManifest, hosts.Busybox, sqliteLoad))
	c.waitObject(t, "/api/v1/namespaces/shop/pods?labelSelector=app=sqlite", `"phase":"Running"`, true)
	c.host.must(t, `printf '[data]\npath=`+shopData+`\nuid=0\n' >/etc/rsyncd.conf; systemd-run rsync --daemon --no-detach`)
}

// sqlite runs statements on the host.
func (c *copyBench) sqlite(t *testing.T, statements string) string {
	out, err := c.host.Script(within(t, 10*time.Minute), "cd "+sqliteDir+"; "+sqliteShell+` "`+statements+`"`)
	ok(t, err)
	return out
}

// growSQLite brings the database to a size, and returns what starts its load.
func (c *copyBench) growSQLite(t *testing.T, megabytes int) (start func() (end func() map[int]time.Time)) {
	rows := megabytes * 1_000_000 / 1024
	c.sqlite(t, fmt.Sprintf(`pragma journal_mode = off; create table if not exists large (id integer primary key, text); create table if not exists log (text);
insert into large (text) select hex(randomblob(480)) from generate_series(1, %d); delete from log; pragma journal_mode = wal`, rows-c.sqliteRows))
	c.sqliteRows = rows
	return func() func() map[int]time.Time {
		c.host.must(t, fmt.Sprintf("echo %d >%s/rows", rows, sqliteDir))
		return func() map[int]time.Time {
			c.host.must(t, "cd "+sqliteDir+"; : >rows; while pgrep -x 'ld-.*'; do sleep 0.1; done")
			commits := c.sqlite(t, "select count(*) from log")
			if t.Logf("commits: %s", commits); commits[0] == '0' {
				t.Error("the load has not run")
			}
			return nil
		}
	}
}

// growPostgres is growSQLite for PostgreSQL. The end of its load tells when each row was acknowledged.
func (c *copyBench) growPostgres(t *testing.T, megabytes int) (start func() (end func() map[int]time.Time)) {
	pages := megabytes * 1_000_000 / 8192
	c.host.must(t, "rm -f "+sqliteDir+"/db*")
	c.fill(t, pages)
	c.sql(t, "checkpoint")
	return func() func() map[int]time.Time {
		endRows := c.commitRows(t)
		endUpdates := repeat(t, 200*time.Millisecond, func(ctx context.Context) { // one that fails changes nothing, which is measured
			c.db.query(ctx, fmt.Sprintf("update large set n = n + 1 where ctid = '(%d,%d)'", rand.IntN(pages), 1+rand.IntN(7)))
		})
		endCheckpoints := repeat(t, 5*time.Second, func(ctx context.Context) { c.db.query(ctx, "checkpoint") })
		return func() map[int]time.Time {
			defer endCheckpoints()
			defer endUpdates()
			return endRows()
		}
	}
}

// written returns the MB that the cards of both hosts have got.
func (c *copyBench) written(t *testing.T) (megabytes [2]float64) {
	for i, n := range []*node{c.host, c.second} {
		n.must(t, "sync -f /")
		wear, err := n.Wear()
		ok(t, err)
		megabytes[i] = float64(wear.Bytes) / 1e6
	}
	return megabytes
}

func (c *copyBench) dropCaches(t *testing.T) {
	ok(t, c.host.DropCache(shopDir))
	ok(t, c.second.DropCache(shopDir))
}

// waitNextCopy polls seldom, since each question takes the processor of a slow host.
func (c *copyBench) waitNextCopy(t *testing.T, last api.App, every time.Duration) api.App {
	c.sleep(t, time.Until(last.Copied.Add(every)))
	return c.master.waitProtected(t, "the next copy", func(app api.App) bool {
		done := app.Copied.After(last.Copied)
		if !done {
			c.sleep(t, time.Second)
		}
		return done
	})
}

// measure builds and copies a database at full speed, and then watches its copies on slow hosts.
func (c *copyBench) measure(t *testing.T, row copyRow) {
	every, err := time.ParseDuration(row.every)
	ok(t, err)
	ok(t, c.lab.Unthrottle())
	c.console.repeat(t, "volume copy shop --every 5m", whileVolumeIsBusy, whileHostIsAway) // No copy may meet the writer below, which is in no pod.
	grow := c.growPostgres
	if row.database == "SQLite" {
		grow = c.growSQLite
	}
	start := grow(t, row.megabytes)
	c.console.repeat(t, "volume copy shop", whileVolumeIsBusy, whileHostIsAway)
	if row.rsync {
		c.second.must(t, "cp -a "+shopDir+"/data.new /var/tmp/rsync; sync -f /")
	}
	c.dropCaches(t)
	end := start()
	c.console.repeat(t, "volume copy shop --every "+row.every, whileVolumeIsBusy, whileHostIsAway)
	ok(t, c.lab.Throttle(within(t, 3*time.Minute)))
	app := c.waitCopy(t, time.Time{})
	before := c.written(t)

	watching, endWatch := context.WithCancel(t.Context())
	var watch sync.WaitGroup
	var pauses []time.Duration
	var errWatch error
	watch.Go(func() { pauses, errWatch = c.host.WatchPauses(watching) })
	var took, intervals sample
	for range row.copies {
		c.dropCaches(t)
		next := c.waitNextCopy(t, app, every)
		took = append(took, next.CopyDuration)
		intervals = append(intervals, next.Copied.Sub(app.Copied).Seconds())
		app = next
		t.Logf("it reports %.2f s, a pause of %.3f s, an interval of %.0f s, and %q %q", app.CopyDuration, app.CopyPause, app.CopyInterval, app.CopyFullRead, app.Warnings)
	}
	after := c.written(t)
	endWatch()
	watch.Wait()
	ok(t, errWatch)

	if row.cut {
		defer c.cutBeforeCopy(t, row.String(), c.autoRoles, app, end)
	} else {
		end()
	}
	rsync := "–"
	if row.rsync {
		rsync = fmt.Sprintf("%.1f", c.timeRsync(t).Seconds())
	}
	copies := float64(row.copies)
	c.rows = append(c.rows, fmt.Sprintf("| %s | %d | %.1f | %.1f | %.1f | %s | %.2f | %.1f | %.1f |", row, row.copies, intervals.at(1), took.at(0.5), took.at(1),
		rsync, slices.Max(append(pauses, 0)).Seconds(), (after[0]-before[0])/copies, (after[1]-before[1])/copies))
	t.Log("result: " + c.rows[len(c.rows)-1])
}

// timeRsync brings the duplicate from before the load up to date, while relevo makes no copy.
func (c *copyBench) timeRsync(t *testing.T) time.Duration {
	c.console.repeat(t, "volume copy shop --every 5m", whileVolumeIsBusy, whileHostIsAway)
	c.dropCaches(t)
	ok(t, c.second.DropCache("/var/tmp/rsync"))
	begin := time.Now()
	const script = "systemd-run --wait --pipe rsync -a --inplace --delete rsync://%s/data/ /var/tmp/rsync; sync -f /"
	_, err := c.second.Script(within(t, 15*time.Minute), fmt.Sprintf(script, c.host.IP))
	took := time.Since(begin)
	ok(t, err)
	c.second.must(t, "rm -r /var/tmp/rsync")
	return took
}
