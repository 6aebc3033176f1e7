//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const shopData = shopDir + "/data"

// autoBench is PostgreSQL on n2 or n4, with its copies on the other. n4 is no standby, so nothing else writes much there.
type autoBench struct {
	*autoLab
	console *node
	db      database

	cuts []string // rows of the table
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

// fill brings the table large to so many pages. Its texts are cut from one random megabyte, which is quick.
func (a *autoBench) fill(t *testing.T, pages int) {
	a.sql(t, "create table if not exists large (n int, text text) with (fillfactor = 90, autovacuum_enabled = false)")
	for a.sql(t, fmt.Sprintf("select pg_relation_size('large') < %d", pages*8192)) == "t" {
		a.sql(t, `insert into large select 0, encode(substr((select string_agg(sha512(random()::text::bytea), '') from generate_series(1, 16000)),
			1 + (random() * 1e6)::int, 432), 'hex') from generate_series(1, 20000)`)
	}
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
