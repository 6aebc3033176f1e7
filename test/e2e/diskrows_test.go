//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// diskRow causes a fault, checks what has to follow, and gives all hosts a working disk again.
type diskRow struct {
	name string
	play func(*diskRound)
}

// diskFault is a fault of a whole disk.
type diskFault struct {
	name  string
	cause func(*hosts.Host) error
	end   func(*hosts.Host) error // nil = it lasts until the next boot
}

func atSpeed(s hosts.Speed) func(*hosts.Host) error {
	return func(h *hosts.Host) error { return h.SetSpeed(s) }
}

var (
	readOnlyDisk = diskFault{"read-only disk", (*hosts.Host).CardFails, nil}
	deadDisk     = diskFault{"dead disk", (*hosts.Host).DropCard, nil}
	hungDisk     = diskFault{"hung disk", (*hosts.Host).HangCard, (*hosts.Host).ThawCard}
	blockedDisk  = diskFault{"blocked disk", atSpeed(hosts.Blocked), atSpeed(hosts.Speed{})}
	stalledDisk  = diskFault{"stalled disk", atSpeed(hosts.Stalled), atSpeed(hosts.Speed{})}
)

func diskRows() (rows []diskRow) {
	for _, f := range []diskFault{readOnlyDisk, deadDisk, hungDisk} {
		rows = append(rows,
			diskRow{f.name + " on master", f.onMaster},
			diskRow{f.name + " on standby", func(r *diskRound) { f.besideMaster(r, r.standby) }},
			diskRow{f.name + " on voter", func(r *diskRound) { f.besideMaster(r, r.voter()) }})
	}
	return append(rows,
		diskRow{blockedDisk.name + " on master", blockedDisk.onMaster},
		diskRow{"zeroed page on master", (*diskRound).zeroDatastore},
		diskRow{"zeroed page on standby", (*diskRound).zeroReplica},
		diskRow{"zeroed key on master", (*diskRound).zeroKey},
		diskRow{"zeroed key on standby", (*diskRound).zeroReplicatedKey},
		diskRow{"zeroed log on voter", (*diskRound).zeroRaft},
		diskRow{"power cut on master, then agent kill", (*diskRound).killConfirmer},
		diskRow{"harmless hang", hungDisk.briefly},
		diskRow{"harmless stall", stalledDisk.briefly},
		diskRow{"harmless busy card", (*diskRound).keepCardBusy},
		diskRow{"no sound standby", (*diskRound).failBothDisks})
}

func (f diskFault) onMaster(r *diskRound) {
	ok(r.t, f.cause(r.master.Host))
	r.waitTakeover()
	f.waitReported(r, r.master)
	f.repair(r, r.master)
}

// waitReported waits until the others report the disk of a host. A candidate whose disk hangs may show as lost instead:
// SQLite maps a file, a page fault in it halts the whole agent, and the watchdog then ends that.
func (f diskFault) waitReported(r *diskRound, n *node) {
	if f.end == nil || (n != r.master && n != r.standby) {
		r.waitFailedDisk(n)
		return
	}
	other := r.master
	if n == r.master {
		other = r.standby
	}
	other.waitUntil(r.t, "to report the disk or the loss of "+n.Name, func(s api.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
			return p.Values.Node == n.Name && (p.Code == api.CodeDiskFailed || p.Code == api.CodeBoardLost)
		})
	})
}

// besideMaster fails the disk of the only standby or of the third voter. A failover needs both.
func (f diskFault) besideMaster(r *diskRound, n *node) {
	ok(r.t, f.cause(n.Host))
	f.waitReported(r, n)
	r.master.waitUntil(r.t, "to say that no failover is possible", func(s api.Status) bool { return !s.Failover.Possible })
	r.checkSameTerm()
	f.repair(r, n)
	r.checkSameTerm()
}

// repair ends the fault. A disk that can return under its waiting processes does so in half of the rounds.
func (f diskFault) repair(r *diskRound, n *node) {
	reboot := f.end == nil || r.rand.IntN(2) == 0
	if reboot {
		r.powerOff(n)
	}
	if f.end != nil {
		ok(r.t, f.end(n.Host))
	}
	if reboot {
		r.repairDisk(n)
	}
}

func (f diskFault) briefly(r *diskRound) {
	r.checkHarmless(func() error {
		if err := f.cause(r.master.Host); err != nil {
			return err
		}
		r.sleep(r.t, 25*time.Second)
		return f.end(r.master.Host)
	})
}

// keepCardBusy lasts longer than a disk may hang.
func (r *diskRound) keepCardBusy() {
	ctx := within(r.t, 5*time.Minute)
	ok(r.t, r.master.SetSpeed(hosts.ClassA1))
	for range 2 {
		r.checkHarmless(func() error { return r.master.WriteBulk(ctx, 250) })
	}
	ok(r.t, r.master.SetSpeed(hosts.Speed{}))
}

// checkHarmless fails if a disk is reported during an event, or the master loses its term.
func (r *diskRound) checkHarmless(event func() error) {
	lasts, end := context.WithCancel(r.t.Context())
	var running errgroup.Group
	running.Go(func() error {
		defer end()
		return event()
	})
	for tick := time.Tick(time.Second); lasts.Err() == nil; <-tick {
		if s, err := r.voter().status(lasts); err == nil && len(failedDisks(s)) > 0 {
			r.t.Errorf("a false alarm: %+v", failedDisks(s))
			break
		}
	}
	ok(r.t, running.Wait())
	r.checkSameTerm()
}

// failBothDisks leaves the master nobody to give way to. It has to keep answering, and to write when its disk is back.
// An etcd that hangs in a commit tells no revision, so an answer could show a write that is then lost. There a read is
// held, and has to be answered when the disk is back.
func (r *diskRound) failBothDisks() {
	ok(r.t, r.standby.DropCard())
	r.waitFailedDisk(r.standby)
	r.waitWrites()
	ok(r.t, r.master.HangCard())
	r.voter().waitUntil(r.t, "to report the master's disk", func(s api.Status) bool { return strings.Contains(fmt.Sprint(failedDisks(s)), r.master.Name) })
	r.sleep(r.t, 12*time.Second) // two leases, after which a fence would have acted
	client := r.client(r.outsider(), time.Minute)
	var reading sync.WaitGroup
	reading.Go(func() {
		if _, err := client.List(r.t.Context(), metav1.ListOptions{ResourceVersion: "0"}); err != nil {
			r.t.Errorf("the master no longer answers from its cache: %v", err)
		}
	})
	defer reading.Wait()
	if r.onEtcd {
		r.sleep(r.t, 6*time.Second) // for which the read is held
	} else {
		reading.Wait()
	}
	ok(r.t, r.master.ThawCard())
	r.waitWrites()
	r.repairDisk(r.standby)
}

// killConfirmer takes away the master, and then the agent that has confirmed its last writes.
func (r *diskRound) killConfirmer() {
	ok(r.t, r.master.LinkDown(stepContext(r.t)))
	r.standby.must(r.t, "systemctl kill --kill-whom=main --signal=KILL relevo")
	r.failOver()
}

// failOver cuts the master's power until the standby takes writes.
func (r *diskRound) failOver() {
	r.t.Helper()
	r.powerOff(r.master)
	r.waitTakeover()
	ok(r.t, r.master.Boot(within(r.t, 2*time.Minute)))
}

// storeMarker creates an object, and returns its text when that is in a file of a host, and no longer only in a
// write-ahead log. check fails unless the API still has the text.
func (r *diskRound) storeMarker(n *node, file string) (text string, check func()) {
	t := r.t
	ctx := within(t, 15*time.Minute)
	client := r.client(r.outsider(), 30*time.Second)
	put := func(name, text string) {
		object := configMap(name)
		object.Object["data"] = map[string]any{"text": text}
		_, err := client.Create(ctx, object, metav1.CreateOptions{})
		ok(t, err)
	}
	name := fmt.Sprint("marker", time.Now().UnixNano())
	text = strings.ToUpper(name) // unlike the name it is in no index
	put(name, text)
	r.waitWrites() // these fill its page
	for range 6 {  // SQLite starts its log anew after 4 MB
		put("padding", strings.Repeat("x", 400<<10))
		ok(t, client.Delete(ctx, "padding", metav1.DeleteOptions{}))
	}
	n.waitPrints(t, fmt.Sprintf("grep -l %s %s", text, file), file)
	return text, func() {
		object, err := r.client(r.outsider(), 30*time.Second).Get(ctx, name, metav1.GetOptions{})
		if err != nil || !strings.Contains(fmt.Sprint(object), text) {
			t.Errorf("the object on the zeroed page is %v (%v)", object, err)
		}
	}
}

// zeroDatastore damages the master's datastore in a blackout.
func (r *diskRound) zeroDatastore() {
	t := r.t
	marker, check := r.storeMarker(r.master, r.files.datastore)
	// A blackout may lose what no card has yet.
	r.writers.end()
	for _, w := range r.writers {
		r.standby.waitPrints(t, fmt.Sprintf("grep -q %s %s* && sync -f / && echo stored", w.newest().name, r.files.replica), "stored")
	}
	r.master.must(t, "sync -f /")
	ok(t, r.lab.PowerCut(within(t, 2*time.Minute), r.hostsOf(r.nodes...)...))
	ok(t, r.master.ZeroPages(r.files.datastore, marker))
	ok(t, r.lab.Boot(within(t, 3*time.Minute), r.hostsOf(r.nodes...)...))
	r.waitSuccessor(r.master)
	r.startWriting()
	check()
	r.switchBack()
	check()
}

// zeroReplica damages the replica while the standby is off. Once that is called ready, it has to take over whole.
func (r *diskRound) zeroReplica() {
	marker, check := r.storeMarker(r.standby, r.files.replica)
	r.whileOff(r.standby, func() { ok(r.t, r.standby.ZeroPages(r.files.replica, marker)) })
	r.failOver()
	check()
}

// zeroKey damages a key under the running master. Both hosts have to serve with the sound one afterwards.
func (r *diskRound) zeroKey() {
	ok(r.t, r.master.ZeroFile(r.files.key))
	r.master.waitPrints(r.t, "relevo status -o json", path.Base(r.files.key))
	r.failOver()
	r.switchBack()
}

func (r *diskRound) zeroReplicatedKey() {
	r.zeroFiles(r.standby, "/var/lib/relevo/replica -name "+strings.Fields(r.key)[0]) // files are stored under their checksums
	r.failOver()
}

// zeroRaft ends in a failover, which needs the renewed vote of the damaged voter.
func (r *diskRound) zeroRaft() {
	r.zeroFiles(r.voter(), "/var/lib/relevo/raft -name log")
	r.voter().waitPrints(r.t, "journalctl -b -u relevo", "may get a vote again")
	r.voter().waitUntil(r.t, "to vote", func(s api.Status) bool { return s.Quorum.Voters == len(r.nodes) })
	r.waitHealed()
	r.failOver()
}

// zeroFiles zeroes the files that find(1) selects, while the host is off.
func (r *diskRound) zeroFiles(n *node, selection string) {
	r.whileOff(n, func() {
		files, err := n.ScriptOnDisk(stepContext(r.t), "find "+selection+" -type f -size +0 | grep .")
		ok(r.t, err)
		for file := range strings.FieldsSeq(files) {
			ok(r.t, n.ZeroFile(file))
		}
	})
}

// whileOff damages a host other than the master between two boots, and waits until the cluster has healed.
func (r *diskRound) whileOff(n *node, damage func()) {
	n.must(r.t, "sync -f /")
	r.powerOff(n)
	damage()
	r.waitWrites()
	ok(r.t, n.Boot(within(r.t, 2*time.Minute)))
	r.waitHealed()
	r.checkSameTerm()
}

// switchBack proves that the old master has become a sound standby.
func (r *diskRound) switchBack() {
	r.waitHealed()
	// The arbiter hears that a standby is ready a moment after the status does.
	r.voter().waitSwitchoverPossible(r.t, r.master.Name)
	r.voter().must(r.t, "relevo switchover --to "+r.master.Name)
	r.waitWrites()
}
