package integration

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
	"relevo.dev/relevo/test/testcluster"
)

func onFiles(t *testing.T, f func(t *testing.T, w *testcluster.World)) {
	testcluster.Run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.StartOnFiles()
		f(t, w)
	})
}

// damage changes a file in place.
func damage(w *testcluster.World, path string, change func([]byte) []byte) {
	w.T.Helper()
	synctest.Wait()
	w.Tell("%s is damaged", path)
	data, err := os.ReadFile(path)
	w.Check(err)
	w.Check(os.WriteFile(path, change(data), 0o600))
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
func damageInBlackout(w *testcluster.World) string {
	last := w.Create()
	w.Blackout()
	damage(w, w.Host("n1").Datastore(), zeroOldPage)
	return last
}

// recoversFromDamage waits until n2 has replaced n1, and n1 can take over again.
func recoversFromDamage(w *testcluster.World, names ...string) {
	w.T.Helper()
	n1, n2 := w.Host("n1"), w.Follows("n1", 2)
	w.Check(n2.Stores(names...))
	if why := n2.LastChange().Reason; !strings.Contains(why, "state.db is damaged") {
		w.T.Errorf("the reason is %q", why)
	}
	w.ProtectedMaster()
	if kept, err := kine.Asides(n1.Datastore()); len(kept) != 1 {
		w.T.Errorf("set aside: %v, %v", kept, err)
	}
	for _, code := range []api.Code{api.CodeDataDamaged, api.CodeWritesLost} {
		if p, found := n2.ProblemWith(code); found {
			w.T.Errorf("%+v", p)
		}
	}
	n2.Crash()
	w.Check(w.Follows("n2", 3).Stores(names...))
}

// TestDamagedInBlackout: the standby takes over, with the writes that it had only in memory.
func TestDamagedInBlackout(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		last := damageInBlackout(w)
		w.Start()
		recoversFromDamage(w, last)
	})
}

func TestDamagedWhileServing(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		damage(w, w.Host("n1").Datastore(), zeroOldPage)
		recoversFromDamage(w, w.Create())
	})
}

// TestDamagedAsynchronous: the standby does not become too old while the master cannot read its datastore.
func TestDamagedAsynchronous(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		last := w.Create()
		w.CutAllPower()
		for _, h := range w.Hosts[:2] {
			h.Config.Candidate.Replica.Synchronous = false
		}
		w.Start()
		w.Steady("n1", 1)
		damage(w, w.Host("n1").Datastore(), zeroed)
		w.Host("n1").Kill() // with the pages that it has in memory
		w.Host("n1").Boot()
		w.Check(w.Follows("n1", 2).Stores(last))
	})
}

// TestDamagedWithoutStandby: the master serves what it can, and hands over when its standby returns.
func TestDamagedWithoutStandby(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		writer := kinetest.New(t, w.Host("n1").Datastore(), false)
		for range 3 {
			writer.Put("/registry/lease", "renewed")
		}
		last := w.Create()
		w.Blackout()
		writer.Compact(writer.Head() - 1) // which the standby misses, so it needs the survivors from a damaged file
		writer.Exec("PRAGMA wal_checkpoint(TRUNCATE)")
		w.Check(writer.DB.Close())
		damage(w, w.Host("n1").Datastore(), zeroOldPage)
		bootHosts(w, "n1", "v3")
		meanwhile := w.Create()
		if p := awaitProblem(w.Host("v3"), api.CodeDataDamaged); p.Values.Node != "n1" || w.Master() != "n1" {
			t.Errorf("the master is %q; %+v", w.Master(), p)
		}
		bootHosts(w, "n2")
		recoversFromDamage(w, last, meanwhile)
	})
}

// TestDamagedAdvice: the master has gone on alone, and cannot give its standby the rest. The advised commands work.
func TestDamagedAdvice(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		last := w.Create()
		n1, v3 := w.Host("n1"), w.Host("v3")
		w.Host("n2").Crash()
		writer := kinetest.New(t, n1.Datastore(), false)
		for i := range 40 {
			writer.Put(fmt.Sprint("/registry/alone/", i), fmt.Sprintf("object %d. %500s", i, ""))
		}
		writer.Exec("PRAGMA wal_checkpoint(TRUNCATE)")
		w.Check(writer.DB.Close())
		w.Create()
		w.Until(time.Minute, "n2 is out of sync", func() bool { return !slices.Contains(v3.State().InSync, "n2") })
		w.CutAllPower()
		damage(w, n1.Datastore(), zeroOldPage) // of those that n2 lacks
		w.Start()
		if p := awaitProblem(v3, api.CodeDataDamaged); !strings.Contains(p.Do, "failover STANDBY --force") {
			t.Fatal(p.Do)
		}
		w.Until(time.Minute, "n1 is the master", func() bool { return n1.Phase() == lease.Master })
		_, err := v3.Order(api.Order{Verb: api.VerbStepDown, Force: true})
		w.Check(err)
		w.Until(time.Minute, "n1 gives the term back", func() bool { return v3.State().Released })
		time.Sleep(2 * time.Minute) // the operator takes a while
		_, err = v3.Order(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
		w.Check(err)
		w.Check(w.Follows("n1", 2).Stores(last))
	})
}

// TestEmptiedWithoutStandby: a control plane would begin a new cluster in the file, and the standby would copy that.
func TestEmptiedWithoutStandby(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		w.CutAllPower()
		damage(w, w.Host("n1").Datastore(), emptied)
		bootHosts(w, "n1", "v3")
		w.Until(3*time.Minute, "n1 gives the term back", func() bool { return w.Host("v3").State().Released })
		awaitProblem(w.Host("v3"), api.CodeDataDamaged)
		bootHosts(w, "n2")
		w.Check(w.Follows("n1", 2).Stores())
	})
}

// TestDamageCheckHangs: a check without a result keeps no master down.
func TestDamageCheckHangs(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.CutAllPower()
		n1 := w.Host("n1")
		n1.Set(func() { n1.DamageCheck = make(chan struct{}) })
		defer close(n1.DamageCheck)
		w.Start()
		w.Ready("n1", 1)
		if found := n1.Doctor(); !slices.ContainsFunc(found, func(f api.Finding) bool { return strings.Contains(f.What, "did not finish") }) {
			t.Errorf("doctor does not tell of the check: %+v", found)
		}
	})
}

// TestDamagedKey: the master goes on, status names the file, and its advice repairs it.
func TestDamagedKey(t *testing.T) {
	onFiles(t, func(t *testing.T, w *testcluster.World) {
		damage(w, filepath.Join(w.IdentityDir(), "sa.key"), zeroed)
		v3 := w.Host("v3")
		w.Until(time.Minute, "status names the file", func() bool {
			return slices.ContainsFunc(v3.MustStatus().Problems, func(p api.Problem) bool {
				return strings.Contains(p.What+p.Why, "sa.key is damaged") && strings.Contains(p.Do, "relevo step-down --force")
			})
		})
		last := w.Create()
		w.Undisturbed()
		if p, found := v3.ProblemWith(api.CodeStandbyBehind); found {
			t.Errorf("the standby is blamed: %+v", p)
		}
		_, err := v3.Order(api.Order{Verb: api.VerbStepDown, Force: true})
		w.Check(err)
		w.Check(w.Follows("n1", 2).Stores(last))
	})
}

// TestConfirmerKilled: the master loses power, and then the agent of its standby is killed. Without the rows in
// the journal, as with a full /run, only the last Lease is lost, and the history says so.
func TestConfirmerKilled(t *testing.T) {
	for name, journaled := range map[string]bool{"journaled": true, "not journaled": false} {
		t.Run(name, func(t *testing.T) {
			onFiles(t, func(t *testing.T, w *testcluster.World) {
				lasting := w.Create()
				last := w.CreateLease()
				n2 := w.Host("n2")
				w.Abruptly(func() {
					w.Host("n1").Unplug()
					n2.Kill()
				}, n2)
				if rows, _ := filepath.Glob(filepath.Join(n2.RunDir(), "*.rows")); !journaled {
					w.Check(os.Remove(rows[0]))
				}
				n2.Boot()
				if journaled {
					w.Until(4*n2.Config.LeaseTTL, "n2 takes over without the wait for a lost master", func() bool { return w.Master() == "n2" })
				}
				err := w.Follows("n1", 2).Stores(last)
				w.Check(n2.Stores(lasting))
				notes := n2.LastChange().Notes
				note := map[bool]string{true: lease.LosslessNote("n2"), false: lease.LastingNote("n2")}[journaled]
				if (err == nil) != journaled || !slices.Contains(notes, note) {
					t.Errorf("%v; the history says %q", err, notes)
				}
			})
		})
	}
}
