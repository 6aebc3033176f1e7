//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

// TestDiskRoles has the failures of disks that need a fourth member.
func TestDiskRoles(t *testing.T) {
	o := onCards(options{})
	s := share(t, o)
	seed := faultSeed()
	t.Logf("SEED=%d", seed)
	for i, row := range []diskRow{
		{"TwoStandbys", deadDisk.onMaster},
		{"Reserve", (*diskRound).replaceVoter},
		{"Sender", (*diskRound).replaceSender},
		{"Asynchronous", (*diskRound).dropUnprotected},
	} {
		s.run(row.name, func(t *testing.T, c *cluster) {
			r := c.beginDiskRound(o, rand.New(rand.NewPCG(seed, uint64(i))))
			row.play(r)
			r.finish(listing{})
		})
	}
}

// replaceVoter makes the arbiter's card read-only. The reserve has to get its vote, so that a failover works.
func (r *diskRound) replaceVoter() {
	t := r.t
	s := r.master.waitUntil(t, "to see another arbiter", func(s api.Status) bool { return s.Quorum.Leader != "" && s.Quorum.Leader != r.master.Name })
	failed := r.node(s.Quorum.Leader)
	ok(t, failed.CardFails())
	r.waitFailedDisk(failed)
	ok(t, hosts.Until(within(t, 3*time.Minute), "all but "+failed.Name+" to vote", func(ctx context.Context) error {
		votes, err := r.master.voters(ctx)
		for _, n := range r.nodes {
			if err == nil && votes[n.Name] == (n == failed) {
				err = fmt.Errorf("the votes are %v", votes)
			}
		}
		return err
	}))
	r.master.waitUntil(t, "to say that a failover is possible", func(s api.Status) bool { return s.Failover.Possible })
	r.checkSameTerm()
	r.failOver()
	r.repairDisk(failed)
}

// replaceSender makes the card of the host that sends notifications read-only. A sound host has to tell of that, and of a takeover.
func (r *diskRound) replaceSender() {
	t := r.t
	var in inbox.Inbox
	web := r.listenOnSwitch()
	go http.Serve(web, &in)
	waitMessage := func(text string) {
		t.Helper()
		ok(t, hosts.Until(within(t, 3*time.Minute), "a notification with "+text, func(context.Context) error {
			if got := fmt.Sprint(in.At("/hook")); !strings.Contains(got, text) {
				return fmt.Errorf("the target has %s", got)
			}
			return nil
		}))
	}
	r.master.must(t, fmt.Sprintf("relevo notify add http://%s/hook", web.Addr()))
	for _, n := range r.nodes { // only a failover after that is news
		n.waitPrints(t, "cat /var/lib/relevo/notify-sent.json", `"term"`)
	}
	var list api.Notifications
	ok(t, r.master.ask(stepContext(t), &list, "notify"))
	sender := r.node(list.Sender)
	ok(t, sender.CardFails())
	waitMessage("disk of " + sender.Name + " has failed")
	if sender == r.master {
		r.waitTakeover()
	} else {
		r.master.waitUntil(t, "to say that a failover is possible", func(s api.Status) bool { return s.Failover.Possible })
		r.failOver()
	}
	waitMessage(fmt.Sprintf(`"failed":%q`, r.master.Name))
	told := len(in.At("/hook"))
	r.repairDisk(sender)
	waitMessage(`"state":"ended"`)
	for i, message := range in.At("/hook") {
		t.Log(message.Body)
		if i >= told && (strings.Contains(message.Body, "Kubernetes is down") || strings.Contains(message.Body, "seems to be down")) {
			t.Error("that is a false alarm")
		}
	}
	r.master.must(t, "relevo notify remove webhook --yes")
}

// dropUnprotected ends the disk of a master whose replication is asynchronous.
func (r *diskRound) dropUnprotected() {
	for _, n := range r.nodes[:3] {
		n.setSynchronous(r.t, false)
		n.must(r.t, "sync -f /")
	}
	r.waitProtected(0)
	ok(r.t, r.master.DropCard())
	dropped := time.Now()
	r.waitTakeover()
	checkLoss(r.t, r.writers.check(r.cluster, r.outsider()), dropped)
	r.writers = nil
	r.repairDisk(r.master)
	for _, n := range r.nodes[:3] {
		n.setSynchronous(r.t, true)
	}
	r.startWriting()
}

// TestDiskOfWorker ends the disk of a Node. Its stateless pods have to leave the endpoints, and to be replaced.
func TestDiskOfWorker(t *testing.T) {
	t.Parallel()
	l := newPodLab(t, options{cards: true})
	worker := l.node("n4")
	master := l.waitHealed()
	worker.must(t, "sync -f /") // containerd cannot remove a pod whose CNI result had not reached the card
	web := l.startProbe(50*time.Millisecond, webPort, l.getPage)
	single := l.startProbe(200*time.Millisecond, singlePort(worker), l.getPage)
	dropped := time.Now()
	ok(t, worker.DropCard())
	l.waitFailedDisk(worker)
	if loss := master.waitLosses(t, 1); loss.Node != worker.Name || loss.Replaced != 3 {
		t.Errorf("the history has %+v, want 3 replaced pods of n4", loss)
	}
	t.Logf("requests failed for %.1f s, and those to the single pod for %.1f s",
		web.end(t, 2*time.Minute).Sub(dropped).Seconds(), single.end(t, 2*time.Minute).Sub(dropped).Seconds())
	t.Log(master.must(t, "relevo status || [ $? = 3 ]"))
	l.repairDisk(worker)
	l.waitFailedDisk(nil)
	l.waitPodsReady()
}
