//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestDisks plays each of diskRows on the KINDS= of control plane, NEMESIS=N times. SEED=S repeats the order and the
// moments of a run, and FAULT= is a regular expression for the names of the rows. A shard plays each row on one kind.
// The voter runs no control plane, so only the first kind gets its rows.
func TestDisks(t *testing.T) {
	t.Parallel()
	wanted, err := regexp.Compile(os.Getenv("FAULT"))
	ok(t, err)
	rows := slices.Repeat(diskRows(), rounds(1))
	if !slices.ContainsFunc(rows, func(row diskRow) bool { return wanted.MatchString(row.name) }) {
		t.Fatalf("no row matches FAULT=%q; give a part of a name like %q", wanted, rows[0].name)
	}
	seed := faultSeed()
	reportNemesis(t, "SEED=%d", seed)
	kinds := chosenKinds()
	for k, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			o := optionsOfKind(t, kind)
			o.small = true
			s := share(t, onCards(o))
			var stored listing // by the rounds so far on this cluster
			for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(rows)) {
				if !rows[i].isPlayed(i, k, len(kinds)) || !wanted.MatchString(rows[i].name) {
					continue
				}
				begin := time.Now()
				var summary string
				passed := s.run(rows[i].name, func(t *testing.T, c *cluster) {
					r := c.beginDiskRound(o, rand.New(rand.NewPCG(seed, uint64(i+1))))
					rows[i].play(r)
					stored = r.finish(stored)
					summary = r.summary()
				})
				if !passed {
					stored = listing{}
					reportNemesis(t, "%s FAILED in %.0f s: %s", kind, time.Since(begin).Seconds(), rows[i].name)
				} else if summary != "" { // else it was skipped, or left out by -run
					reportNemesis(t, "%s ok in %.0f s: %s: %s", kind, time.Since(begin).Seconds(), rows[i].name, summary)
				}
			}
		})
	}
}

// isPlayed reports whether the row with an index is played on a kind of control plane.
func (row diskRow) isPlayed(index, kind, kinds int) bool {
	switch {
	case strings.HasSuffix(row.name, " on "+onVoter):
		return kind == 0
	case row.name == hungDisk.name+" on "+onMaster: // kine and etcd differ in what they answer meanwhile
		return true
	}
	return isDealt(index+index/kinds, kind, kinds) // so that no kind gets only the rows of one role
}

// chosenKinds returns the names of the control planes in KINDS, or of all.
func chosenKinds() []string {
	return strings.Split(cmp.Or(os.Getenv("KINDS"), "units,k3s,kubeadm"), ",")
}

func optionsOfKind(t *testing.T, kind string) options {
	o, found := map[string]options{"units": {}, "k3s": {k3s: k3sVersion}, "kubeadm": {kubeadm: true}}[kind]
	if !found {
		t.Fatalf("KINDS has %q; choose among units,k3s,kubeadm", kind)
	}
	return o
}

// onCards returns o for hosts whose disks can fail, at full speed and with the default lease.
func onCards(o options) options {
	o.cards = true
	o.extra = "max_failovers: 100\n"
	return o
}

// diskRound is one fault of a disk under writes. Roles, term and key are those before it.
type diskRound struct {
	*cluster
	files           planeFiles
	onEtcd          bool
	rand            *rand.Rand
	writers         writers
	master, standby *node
	termBefore      uint64
	key             string // the checksum of files.key
}

// planeFiles has the paths of a control plane's datastore, of its replica, and of the key that signs tokens.
type planeFiles struct{ datastore, replica, key string }

func (o options) files() planeFiles {
	const replica, key = "/var/lib/relevo/replica/", "/etc/kubernetes/pki/sa.key"
	switch {
	case o.k3s != "":
		return planeFiles{hosts.K3sDir + "/server/db/state.db", replica + "state.db", hosts.K3sDir + "/server/tls/service.key"}
	case o.kubeadm:
		return planeFiles{"/var/lib/etcd/member/snap/db", replica + "etcd.db", key}
	}
	return planeFiles{hosts.Datastore, replica + "state.db", key}
}

// beginDiskRound starts writers on a healed cluster, and returns at a random moment.
func (c *cluster) beginDiskRound(o options, random *rand.Rand) *diskRound {
	const healthPeriod = 10 * time.Second
	r := &diskRound{cluster: c, files: o.files(), onEtcd: o.etcd || o.kubeadm, rand: random}
	r.startWriting()
	c.sleep(c.t, time.Duration(random.Int64N(int64(healthPeriod))))
	r.master = c.waitHealed()
	r.standby = c.besides(r.master)
	r.termBefore = c.termsAfter(0)[0].Term
	r.key = r.master.must(c.t, "sha256sum "+r.files.key)
	c.t.Logf("%s: %s is the master in term %d", time.Now().Format("15:04:05.0"), r.master.Name, r.termBefore)
	return r
}

// besides returns the first member that is not n.
func (c *cluster) besides(n *node) *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(other *node) bool { return other != n })]
}

func (r *diskRound) startWriting() {
	r.writers = append(r.startSlowWriters(r.waitHealed(), fmt.Sprint("disk", time.Now().UnixNano()), 200*time.Millisecond), r.writers...)
}

func (r *diskRound) waitWrites() {
	r.t.Helper()
	r.writers[0].waitFor(r.t, 5, 3*time.Minute)
}

// waitTakeover waits until another host takes writes.
func (r *diskRound) waitTakeover() {
	r.t.Helper()
	r.waitSuccessor(r.master)
	r.waitWrites()
}

// checkSameTerm fails if the master has lost its term, or takes no writes.
func (r *diskRound) checkSameTerm() {
	r.t.Helper()
	r.waitWrites()
	if s := r.master.waitUntil(r.t, "to answer", func(api.Status) bool { return true }); s.Term != r.termBefore {
		r.t.Errorf("%s had term %d, and now the master is %+v", r.master.Name, r.termBefore, s.Master)
	}
}

// finish waits until the cluster has healed, checks that nothing is lost or damaged, and returns what is stored.
func (r *diskRound) finish(earlier listing) listing {
	t := r.t
	r.waitFailedDisk(nil)
	master := r.waitHealed()
	r.waitWrites()
	r.writers.end()
	stored := r.storedObjects(r.outsider())
	if missing := r.writers.compare(r.cluster, stored); len(missing) > 0 {
		t.Errorf("lost %s; the new terms: %+v", describeWrites(missing), r.termsAfter(r.termBefore))
	}
	for name, version := range earlier.versions {
		if stored.versions[name] != version {
			t.Fatalf("%s of an earlier round is at resourceVersion %d, want %d", name, stored.versions[name], version)
		}
	}
	if key := master.must(t, "sha256sum "+r.files.key); key != r.key {
		t.Errorf("the master %s has the key %s, want %s", master.Name, key, r.key)
	}
	r.acknowledge(t)
	return stored
}

func (r *diskRound) summary() string {
	return fmt.Sprintf("%d new terms, %d writes, at most %.1f s apart", len(r.termsAfter(r.termBefore)), r.writers.count(), r.writers[0].gap.Seconds())
}

// waitUntil returns the host's status when it passes a check. It starts no program there.
func (n *node) waitUntil(t *testing.T, what string, check func(api.Status) bool) (s api.Status) {
	t.Helper()
	// A disk that still completes some writes counts as failed after three minutes.
	ok(t, hosts.Until(within(t, 270*time.Second), n.Name+" "+what, func(ctx context.Context) (err error) {
		if s, err = n.status(ctx); err == nil && !check(s) {
			err = fmt.Errorf("master %+v, quorum %+v, failover %+v, problems %+v", s.Master, s.Quorum, s.Failover, s.Problems)
		}
		return err
	}))
	return s
}

// waitSuccessor waits until another host than old is a master whose API works.
func (c *cluster) waitSuccessor(old *node) {
	c.t.Helper()
	c.besides(old).waitUntil(c.t, "to see a successor of "+old.Name, func(s api.Status) bool {
		return s.Master != nil && s.Master.Node != old.Name && s.Master.HasWorkingAPI()
	})
}

func failedDisks(s api.Status) []api.Problem {
	return slices.DeleteFunc(slices.Clone(s.Problems), func(p api.Problem) bool { return p.Code != api.CodeDiskFailed })
}

// waitFailedDisk waits until all other running members report the disk of a host once, with advice, and no other disk.
// nil = no disk at all.
func (c *cluster) waitFailedDisk(failed *node) {
	c.t.Helper()
	for _, n := range c.nodes {
		if failed == nil {
			n.waitUntil(c.t, "to report no failed disk", func(s api.Status) bool { return len(failedDisks(s)) == 0 })
		} else if n != failed && n.On() {
			text := "the disk of " + failed.Name + " has failed"
			n.waitUntil(c.t, "to report that "+text, func(s api.Status) bool {
				problems := failedDisks(s)
				return len(problems) == 1 && strings.Contains(problems[0].What, text) && problems[0].Do != ""
			})
		}
	}
}

// repairDisk does what the owner would: pull the plug, run fsck, and boot.
func (c *cluster) repairDisk(n *node) {
	c.t.Helper()
	ctx := within(c.t, 4*time.Minute)
	if n.On() {
		ok(c.t, n.PowerCut(ctx))
	}
	ok(c.t, n.RepairCard(ctx))
	ok(c.t, n.Boot(ctx))
}
