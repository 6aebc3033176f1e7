package agent

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

func onFiles(t *testing.T, f func(t *testing.T, w *world)) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.startOnFiles()
		f(t, w)
	})
}

// damage changes a file in place.
func (w *world) damage(path string, change func([]byte) []byte) {
	w.t.Helper()
	synctest.Wait()
	w.tell("%s is damaged", path)
	data, err := os.ReadFile(path)
	w.check(err)
	w.check(os.WriteFile(path, change(data), 0o600))
}

func emptied([]byte) []byte     { return nil }
func zeroed(data []byte) []byte { return make([]byte, len(data)) }

// zeroOldPage hits objects that no write touches.
func zeroOldPage(data []byte) []byte {
	const page = 4096
	clear(data[bytes.LastIndex(data, []byte("object 20."))/page*page:][:page])
	return data
}

// damageInBlackout returns an object that only the damaged datastore of n1 has.
func (w *world) damageInBlackout() string {
	last := w.create()
	w.blackout()
	w.damage(w.host("n1").datastore(), zeroOldPage)
	return last
}

// recoversFromDamage waits until n2 has replaced n1, and n1 can take over again.
func (w *world) recoversFromDamage(names ...string) {
	w.t.Helper()
	n1, n2 := w.host("n1"), w.follows("n1", 2)
	w.check(n2.stores(names...))
	if why := n2.lastChange().Reason; !strings.Contains(why, "state.db is damaged") {
		w.t.Errorf("the reason is %q", why)
	}
	w.protectedMaster()
	if kept, err := kine.Asides(n1.datastore()); len(kept) != 1 {
		w.t.Errorf("set aside: %v, %v", kept, err)
	}
	for _, code := range []api.Code{api.CodeDataDamaged, api.CodeWritesLost} {
		if p, found := n2.problemWith(code); found {
			w.t.Errorf("%+v", p)
		}
	}
	n2.crash()
	w.check(w.follows("n2", 3).stores(names...))
}

// TestWholeDamagedInBlackout: the standby takes over, with the writes that it had only in memory.
func TestWholeDamagedInBlackout(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		last := w.damageInBlackout()
		w.start()
		w.recoversFromDamage(last)
	})
}

func TestWholeDamagedWhileServing(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		w.damage(w.host("n1").datastore(), zeroOldPage)
		w.recoversFromDamage(w.create())
	})
}

// TestWholeDamagedAsynchronous: the standby does not become too old while the master cannot read its datastore.
func TestWholeDamagedAsynchronous(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		last := w.create()
		w.cutAllPower()
		for _, h := range w.hosts[:2] {
			h.cfg.Candidate.Replica.Synchronous = false
		}
		w.start()
		w.steady("n1", 1)
		w.damage(w.host("n1").datastore(), zeroed)
		w.host("n1").kill() // with the pages that it has in memory
		w.host("n1").boot()
		w.check(w.follows("n1", 2).stores(last))
	})
}

// TestWholeDamagedWithoutStandby: the master serves what it can, and hands over when its standby returns.
func TestWholeDamagedWithoutStandby(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		writer := kinetest.New(t, w.host("n1").datastore(), false)
		for range 3 { // the jump after the boot prunes these, so the standby misses a compaction
			writer.Put("/registry/lease", "renewed")
		}
		w.check(writer.DB.Close())
		last := w.damageInBlackout()
		w.bootHosts("n1", "v3")
		meanwhile := w.create()
		if p := w.host("v3").awaitProblem(api.CodeDataDamaged); p.Values.Node != "n1" || w.master() != "n1" {
			t.Errorf("the master is %q; %+v", w.master(), p)
		}
		if rows, err := w.host("n1").files.db.Exec(`DELETE FROM kine WHERE id IN (SELECT prev_revision FROM kine WHERE name = '/registry/lease')`); err != nil {
			t.Fatal(err)
		} else if n, _ := rows.RowsAffected(); n > 0 {
			t.Fatalf("the jump has left %d superseded rows", n)
		}
		w.bootHosts("n2")
		w.recoversFromDamage(last, meanwhile)
	})
}

// TestWholeDamagedAdvice: the master has gone on alone, and cannot give its standby the rest. The advised commands work.
func TestWholeDamagedAdvice(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		last := w.create()
		n1, v3 := w.host("n1"), w.host("v3")
		w.host("n2").crash()
		writer := kinetest.New(t, n1.datastore(), false)
		for i := range 40 {
			writer.Put(fmt.Sprint("/registry/alone/", i), fmt.Sprintf("object %d. %500s", i, ""))
		}
		writer.Exec("PRAGMA wal_checkpoint(TRUNCATE)")
		w.check(writer.DB.Close())
		w.create()
		w.until(time.Minute, "n2 is out of sync", func() bool { return !slices.Contains(v3.state().InSync, "n2") })
		w.cutAllPower()
		w.damage(n1.datastore(), zeroOldPage) // of those that n2 lacks
		w.start()
		if p := v3.awaitProblem(api.CodeDataDamaged); !strings.Contains(p.Do, "failover STANDBY --force") {
			t.Fatal(p.Do)
		}
		w.until(time.Minute, "n1 is the master", func() bool { return n1.phase() == lease.Master })
		_, err := v3.order(api.Order{Verb: api.VerbStepDown, Force: true})
		w.check(err)
		w.until(time.Minute, "n1 gives the term back", func() bool { return v3.state().Released })
		time.Sleep(2 * time.Minute) // the operator takes a while
		_, err = v3.order(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
		w.check(err)
		w.check(w.follows("n1", 2).stores(last))
	})
}

// TestWholeEmptiedWithoutStandby: a control plane would begin a new cluster in the file, and the standby would copy that.
func TestWholeEmptiedWithoutStandby(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		w.cutAllPower()
		w.damage(w.host("n1").datastore(), emptied)
		w.bootHosts("n1", "v3")
		w.until(3*time.Minute, "n1 gives the term back", func() bool { return w.host("v3").state().Released })
		w.host("v3").awaitProblem(api.CodeDataDamaged)
		w.bootHosts("n2")
		w.check(w.follows("n1", 2).stores())
	})
}

// TestWholeDamageCheckHangs: a check without a result keeps no master down.
func TestWholeDamageCheckHangs(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.cutAllPower()
		n1 := w.host("n1")
		n1.set(func() { n1.damageCheck = make(chan struct{}) })
		defer close(n1.damageCheck)
		w.start()
		w.ready("n1", 1)
		d, err := n1.ask().Doctor(t.Context())
		if !slices.ContainsFunc(d.Findings, func(f api.Finding) bool { return strings.Contains(f.What, "did not finish") }) {
			t.Errorf("doctor does not tell of the check: %+v (%v)", d.Findings, err)
		}
	})
}

// TestWholeDamagedKey: the master goes on, status names the file, and its advice repairs it.
func TestWholeDamagedKey(t *testing.T) {
	onFiles(t, func(t *testing.T, w *world) {
		w.damage(filepath.Join(w.identityDir(), "sa.key"), zeroed)
		v3 := w.host("v3")
		w.until(time.Minute, "status names the file", func() bool {
			return slices.ContainsFunc(v3.mustStatus().Problems, func(p api.Problem) bool {
				return strings.Contains(p.What+p.Why, "sa.key is damaged") && strings.Contains(p.Do, "relevo step-down --force")
			})
		})
		last := w.create()
		w.undisturbed()
		if p, found := v3.problemWith(api.CodeStandbyBehind); found {
			t.Errorf("the standby is blamed: %+v", p)
		}
		_, err := v3.order(api.Order{Verb: api.VerbStepDown, Force: true})
		w.check(err)
		w.check(w.follows("n1", 2).stores(last))
	})
}

// TestWholeConfirmerKilled: the master loses power, and then the agent of its standby is killed. Without the rows in
// the journal, as with a full /run, the write is lost, and the history says so.
func TestWholeConfirmerKilled(t *testing.T) {
	for name, journaled := range map[string]bool{"journaled": true, "not journaled": false} {
		t.Run(name, func(t *testing.T) {
			onFiles(t, func(t *testing.T, w *world) {
				last := w.create()
				n2 := w.host("n2")
				w.abruptly(func() {
					w.host("n1").unplug()
					n2.kill()
				}, n2)
				if rows, _ := filepath.Glob(filepath.Join(n2.runDir(), "*.rows")); !journaled {
					w.check(os.Remove(rows[0]))
				}
				n2.boot()
				if journaled {
					w.until(4*n2.cfg.LeaseTTL, "n2 takes over without the wait for a lost master", func() bool { return w.master() == "n2" })
				}
				err := w.follows("n1", 2).stores(last)
				notes := n2.lastChange().Notes
				if (err == nil) != journaled || slices.Contains(notes, lease.LosslessNote("n2")) != journaled {
					t.Errorf("%v; the history says %q", err, notes)
				}
			})
		})
	}
}
