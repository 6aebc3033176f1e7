//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"os"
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
	shopData   = shopDir + "/data"
	largePages = 125_000 // of 8 kB, in one file
)

// autoBench is PostgreSQL on n2 or n4, with its copies on the other. n4 is no standby, so nothing else writes much there.
type autoBench struct {
	*autoLab
	console *node
	db      database

	cuts, copies []string // rows of the tables
}

// autoFailover measures a namespace with --auto-failover. EVENTS= is a regular expression for the names of its parts.
func (b *bench) autoFailover(p func(string, ...any)) {
	wanted, err := regexp.Compile("(?i)" + os.Getenv("EVENTS"))
	ok(b.t, err)
	var a *autoBench
	b.t.Run("auto-failover", func(t *testing.T) {
		a = newAutoBench(t)
		loaded := false
		for _, part := range []struct {
			name  string
			large bool
			run   func(*testing.T, string)
		}{
			{"worker, new database", false, a.cutWorker}, {"master, 1 GB", true, a.cutMaster}, {"worker, 1 GB", true, a.cutWorker},
			{"nothing", true, a.copyIdle}, {"a small table", true, a.copySmall},
		} {
			if t.Failed() || !wanted.MatchString(part.name) {
				continue
			}
			if part.large && !loaded {
				loaded = true
				a.load(t)
			}
			a.run(part.name, func(t *testing.T) { part.run(t, part.name) })
		}
	})
	if a == nil {
		b.t.FailNow()
	}
	if os.Getenv("EVENTS") != "" || b.t.Failed() {
		p = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	a.write(p)
}

func newAutoBench(t *testing.T) *autoBench {
	o := slowBoards()
	o.CardMB = 24000
	c := newChartClusterOn(t, o)
	a := &autoBench{autoLab: &autoLab{bareCluster: c.bareCluster}, console: c.nodes[2], db: c.shopDatabase(0)}
	a.explainFailure(t)
	a.mountTracefs(t)
	c.installShop(t)
	a.db.count(t)
	a.sql(t, "alter system set max_wal_size = '64MB'") // else the log would be as large as the data
	a.sql(t, "select pg_reload_conf()")
	a.console.repeat(t, "volume protect shop -y --every 1h --on n4 --copy-on n2", whileVolumeIsBusy, whileHostIsAway)
	a.console.repeat(t, "volume protect shop -y --auto-failover", whileVolumeIsBusy, whileHostIsAway)
	return a
}

// sql repeats a statement until it succeeds.
func (a *autoBench) sql(t *testing.T, statement string) (value string) {
	t.Helper()
	ok(t, hosts.Until(within(t, 5*time.Minute), statement, func(ctx context.Context) (err error) {
		value, err = a.db.query(ctx, statement)
		return err
	}))
	return value
}

// load fills the table large at full speed.
func (a *autoBench) load(t *testing.T) {
	ok(t, a.lab.Unthrottle())
	a.fill(t, largePages)
	a.copyNow(t)
}

// fill brings the table large to so many pages. Its texts are cut from one random megabyte, which is quick.
func (a *autoBench) fill(t *testing.T, pages int) {
	a.sql(t, "create table if not exists large (n int, text text) with (fillfactor = 90, autovacuum_enabled = false)")
	for a.sql(t, fmt.Sprintf("select pg_relation_size('large') < %d", pages*8192)) == "t" {
		a.sql(t, `insert into large select 0, encode(substr((select string_agg(sha512(random()::text::bytea), '') from generate_series(1, 16000)),
			1 + (random() * 1e6)::int, 432), 'hex') from generate_series(1, 20000)`)
	}
}

// copyNow returns when the second host has all that was committed.
func (a *autoBench) copyNow(t *testing.T) {
	a.sql(t, "checkpoint")
	a.console.repeat(t, "volume copy shop --accept-loss", afterOutage)
}

// prepare brings the database to a host at full speed, and the mastership to another or the same.
func (a *autoBench) prepare(t *testing.T, host, master string) autoRoles {
	ok(t, a.lab.Unthrottle())
	if a.waitArmed(t).host.Name != host {
		a.console.repeat(t, "volume move shop -y --to "+host, afterOutage)
	}
	a.console.repeat(t, "volume copy shop --accept-loss --copy-on "+map[string]string{"n2": "n4", "n4": "n2"}[host], afterOutage)
	a.makeMaster(t, a.node(master))
	a.waitSteady(3 * time.Minute)
	return a.waitArmed(t)
}

// waitCopy waits for a copy that has data from after a moment.
func (a *autoBench) waitCopy(t *testing.T, after time.Time) api.App {
	return a.console.waitProtected(t, "the next copy", func(app api.App) bool { return app.Copied.After(after) })
}

// repeat calls f at a pace, until the function that it returns is called.
func repeat(t *testing.T, pace time.Duration, f func(context.Context)) (end func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			next := time.After(pace)
			f(ctx)
			select {
			case <-next:
			case <-ctx.Done():
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// commitRows commits ten rows a second. The function that it returns ends that, and tells when each id was acknowledged.
func (a *autoBench) commitRows(t *testing.T) (end func() map[int]time.Time) {
	acknowledged := map[int]time.Time{}
	stop := repeat(t, 100*time.Millisecond, func(ctx context.Context) {
		text, err := a.db.query(ctx, "insert into rows (text) values (md5(random()::text)) returning id")
		if id, _ := strconv.Atoi(text); err == nil {
			acknowledged[id] = time.Now()
		}
	})
	return func() map[int]time.Time {
		stop()
		return acknowledged
	}
}

func (a *autoBench) cutWorker(t *testing.T, name string) { a.cut(t, name, a.prepare(t, "n4", "n1")) }
func (a *autoBench) cutMaster(t *testing.T, name string) { a.cut(t, name, a.prepare(t, "n2", "n2")) }

// cut cuts the power of the database's host shortly before a copy is due.
func (a *autoBench) cut(t *testing.T, name string, r autoRoles) {
	ok(t, a.lab.Throttle(within(t, 3*time.Minute)))
	end := a.commitRows(t)
	a.cutBeforeCopy(t, name, r, a.waitCopy(t, time.Now().Add(time.Second)), end)
	ok(t, a.lab.Unthrottle())
	ok(t, r.host.Boot(within(t, 3*time.Minute)))
	a.mountTracefs(t)
}

const cutsHead = "| power cut of the host | data, MB | to the first query, s | rows lost | they span, s |\n|---|---|---|---|---|"

// cutBeforeCopy cuts the power just before the copy that follows that of app. end is the result of commitRows.
func (a *autoBench) cutBeforeCopy(t *testing.T, name string, r autoRoles, app api.App, end func() map[int]time.Time) {
	megabytes := r.host.number(t, "du -sm "+shopData+" | cut -f1")
	a.sleep(t, time.Until(app.Copied)+time.Duration(app.CopyInterval)*time.Second-2*time.Second)
	ok(t, r.second.DropCache(shopDir))
	ended := make(chan map[int]time.Time, 1)
	cut := a.powerOff(r.host)
	go func() { ended <- end() }()
	newest, err := strconv.Atoi(a.sql(t, "select max(id) from rows"))
	ok(t, err)
	outage := time.Since(cut)

	lost, oldest := 0, cut
	acknowledged := <-ended
	for id, at := range acknowledged {
		if id > newest {
			lost++
			if at.Before(oldest) {
				oldest = at
			}
		}
	}
	a.cuts = append(a.cuts, fmt.Sprintf("| %s | %d | %.1f | %d of %d | %.1f |", name, megabytes, outage.Seconds(), lost, len(acknowledged), cut.Sub(oldest).Seconds()))
	t.Logf("result: cut at %s %s", cut.Format("15:04:05.0"), a.cuts[len(a.cuts)-1])
	a.console.says(t, "status")
	for _, n := range a.nodes {
		if n.On() {
			t.Logf("%s\n%s", n.Name, n.must(t, fmt.Sprintf("journalctl -q -o short-precise -u relevo -u 'relevo-step@*' --since=@%d | tail -60", cut.Unix())))
		}
	}
}

func (a *autoBench) copyIdle(t *testing.T, name string) {
	a.sql(t, "vacuum analyze rows")
	a.measureCopies(t, name, 2, func() func() { return func() {} })
}

func (a *autoBench) copySmall(t *testing.T, name string) {
	a.measureCopies(t, name, 3, func() func() {
		end := a.commitRows(t)
		return func() { end() }
	})
}

// snapshot returns the data, and the wear of the second host when its card has all that was written.
func snapshot(t *testing.T, r autoRoles) (hosts.Blocks, hosts.Wear) {
	r.second.must(t, "sync -f /")
	wear, err := r.second.Wear()
	ok(t, err)
	blocks, err := r.host.Blocks(shopData)
	ok(t, err)
	return blocks, wear
}

// measureCopies watches some copies under a load, each with a cold page cache. The load ends as the last is complete.
func (a *autoBench) measureCopies(t *testing.T, name string, copies int, start func() (end func())) {
	r := a.prepare(t, "n2", "n1")
	a.sleep(t, 20*time.Second) // PostgreSQL logs once more, 15 s after its last commit
	a.copyNow(t)
	before, wearBefore := snapshot(t, r)
	r.second.must(t, "touch /run/begin")
	ok(t, a.lab.Throttle(within(t, 3*time.Minute)))

	watching, endWatch := context.WithCancel(t.Context())
	var watch sync.WaitGroup
	var pauses []time.Duration
	var errWatch error
	watch.Go(func() { pauses, errWatch = r.host.WatchPauses(watching) })
	begin, end := time.Now(), start()
	app := api.App{Copied: begin.Add(5 * time.Second)}
	for range copies {
		ok(t, r.host.DropCache(shopDir))
		ok(t, r.second.DropCache(shopDir))
		app = a.waitCopy(t, app.Copied)
		t.Logf("a copy of %s is complete after %.0f s; it reports a pause of %.3f s, and an interval of %.0f s",
			app.Copied.Format("15:04:05.0"), time.Since(begin).Seconds(), app.CopyPause, app.CopyInterval)
	}
	end()
	endWatch()
	watch.Wait()
	ok(t, errWatch)
	took := time.Since(begin)

	ok(t, a.lab.Unthrottle())
	if len(pauses) > 0 { // what has changed since the last one
		a.console.repeat(t, "volume copy shop", afterOutage)
	}
	after, wear := snapshot(t, r)
	changed, written := after.ChangedSince(before), wear.Bytes-wearBefore.Bytes
	touched := r.second.must(t, "find "+shopDir+" -cnewer /run/begin | wc -l")
	ratio := "–"
	if changed > 0 {
		ratio = fmt.Sprintf("%.1f", float64(written)/float64(changed))
	}
	a.copies = append(a.copies, fmt.Sprintf("| %s | %.0f | %.0f | %d | %.2f | %.2f | %.2f | %s | %s |", name, took.Seconds(), app.CopyInterval,
		len(pauses), slices.Max(append(pauses, 0)).Seconds(), float64(changed)/1e6, float64(written)/1e6, ratio, touched))
	t.Logf("result: pauses %v %s", pauses, a.copies[len(a.copies)-1])
	t.Log(r.second.must(t, "find /var /etc -xdev -type f -cnewer /run/begin -printf '%s %p\n' | tail -40"))
}

func (a *autoBench) write(p func(string, ...any)) {
	k3s := "the stand-in of k3s"
	if hosts.RealK3s() != "" {
		k3s = "[a real k3s](testing.md#a-real-k3s)"
	}
	board := slowBoards().Slow["n1"]
	p("PostgreSQL and a web server from a Helm chart, on %s and four [slow hosts](testing.md#slow-hosts) with %g cores and %d MB, with the default lease.", k3s, board.Cores, board.MemoryMB)
	p("A client commits ten rows a second. The host loses power 2 s before a copy is due, once for each row.")
	p("Aims: 60 s to the first query, whatever the size, and the rows of 90 s lost at most.\n")
	p(cutsHead)
	for _, row := range a.cuts {
		p("%s", row)
	}
	p("\nThe data leaves the page cache of both hosts after each copy. Pauses are read from the freezer. Changed are the blocks of 4 kB that differ")
	p("between the start and the end; written is all that the card of the second host got, also from its journals.\n")
	p("| what changes | watched, s | interval, s | pauses | longest, s | changed, MB | written, MB | times | files of the copy touched |\n|---|---|---|---|---|---|---|---|---|")
	for _, row := range a.copies {
		p("%s", row)
	}
}
