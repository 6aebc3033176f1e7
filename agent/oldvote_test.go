package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// keepVote copies the vote of a host that is off, and returns what puts the copy back.
func (h *testHost) keepVote() (putBack func()) {
	h.w.t.Helper()
	vote, kept := filepath.Join(h.dir, cluster.QuorumDir), h.dir+"-image"
	replace := func(to, from string) {
		if err := os.RemoveAll(to); err != nil {
			h.w.t.Fatal(err)
		}
		if err := os.CopyFS(to, os.DirFS(from)); err != nil {
			h.w.t.Fatal(err)
		}
	}
	replace(kept, vote)
	return func() {
		h.w.tell("%s: an older copy of its vote is put back", h.name)
		replace(vote, kept)
	}
}

// renewed waits until a host votes again after its vote was suspended.
func (w *world) renewed(h *testHost) {
	w.t.Helper()
	w.until(2*time.Minute, "the others renew the vote of "+h.name, func() bool {
		return !h.agent.cluster.Quorum.Suspended() && h.isVoter(h.name) && slices.Equal(h.voters(), w.host("n1").voters()) && len(h.voters()) == 3
	})
}

// pausedBehindOldVote brings about the worst case of an older vote: n1 and v3 agreed on a pause, so n1 runs
// without a deadline. n2 has not heard of it, and v3 has forgotten it. Then these two are alone.
func pausedBehindOldVote(t *testing.T, w *world) {
	w.hosts[0].adopt(100)
	w.start()
	w.steady("n1", 1)
	n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
	v3.shutdown()
	putBack := v3.keepVote()
	v3.boot()
	w.ready("n1", 1)
	n2.crash()
	w.until(time.Minute, "the cluster is paused", func() bool {
		_, err := n1.order(api.Order{Verb: api.VerbPause, Why: "new switch"})
		return err == nil || n1.state().Pause.Phase == quorum.Paused
	})
	w.until(time.Minute, "v3 has agreed", func() bool { return v3.state().Pause.Phase == quorum.Paused })
	time.Sleep(10 * time.Second)
	v3.crash()
	putBack()
	v3.boot()
	w.isolate(n1, true)
	n2.boot()
	time.Sleep(2 * time.Minute)
}

// TestWholeOldVoteAndPause: two hosts that do not know of a pause would elect an arbiter and make a second
// master. The one that has forgotten it learns so from n1 when it starts, and does not vote.
func TestWholeOldVoteAndPause(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		pausedBehindOldVote(t, w)
		v3 := w.host("v3")
		if !v3.agent.cluster.Quorum.Suspended() || v3.arbiter() != "" || w.master() != "n1" {
			t.Errorf("suspended %v, arbiter %q, master %q", v3.agent.cluster.Quorum.Suspended(), v3.arbiter(), w.master())
		}
		w.isolate(w.host("n1"), false)
		w.renewed(v3)
		if p := v3.state().Pause.Phase; p != quorum.Paused {
			t.Errorf("the cluster is %s", p)
		}
	})
}

// TestWholeOldVote: a host gets an older copy of its vote in an election, and in a takeover. The cluster goes
// on with the votes of the others, and renews that vote.
func TestWholeOldVote(t *testing.T) {
	for name, during := range map[string]func(w *world, old *testHost, putBack func()){
		"then an election": func(w *world, old *testHost, putBack func()) {
			putBack()
			old.boot()
			w.host(w.host("n1").arbiter()).crash()
		},
		"in an election": func(w *world, old *testHost, putBack func()) {
			w.host(w.host("n1").arbiter()).crash()
			putBack()
			old.boot()
		},
		"then a takeover": func(w *world, old *testHost, putBack func()) {
			putBack()
			old.boot()
			w.host("n1").crash()
		},
		"in a takeover": func(w *world, old *testHost, putBack func()) {
			w.host("n1").crash()
			putBack()
			old.boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3 v4 v5", func(t *testing.T, w *world) {
				v5 := w.host("v5")
				w.until(time.Minute, "five vote", func() bool { return len(v5.voters()) == 5 })
				v5.shutdown()
				putBack := v5.keepVote()
				v5.boot()
				w.ready("n1", 1)
				for i, to := range []string{"n2", "n1"} {
					if _, err := w.host("n1").order(api.Order{Verb: api.VerbSwitchover, To: to}); err != nil {
						t.Fatal(err)
					}
					w.steady(to, uint64(i)+2)
				}
				v5.shutdown()
				w.until(time.Minute, "the arbiter is another", func() bool { a := w.host("n1").arbiter(); return a != "" && a != "v5" && a != "n1" })
				during(w, v5, putBack)
				w.until(2*time.Minute, "there is a master, and v5 votes again", func() bool {
					return w.master() != "" && !v5.agent.cluster.Quorum.Suspended() && v5.isVoter("v5") && v5.state().Term >= 3 && v5.arbiter() != ""
				})
			})
		})
	}
}

// TestWholeLostVote: the folder with a host's vote was emptied, or a file in it is damaged.
func TestWholeLostVote(t *testing.T) {
	for name, spoil := range map[string]func(dir string) error{
		"emptied": os.RemoveAll,
		"damaged": func(dir string) error { return os.Truncate(filepath.Join(dir, "ballot"), 20) },
	} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				for _, h := range []*testHost{w.host("v3"), w.host("n1")} { // n1 founded the cluster, and must not found another
					h.shutdown()
					if err := spoil(filepath.Join(h.dir, cluster.QuorumDir)); err != nil {
						t.Fatal(err)
					}
					h.boot()
					if !h.agent.cluster.Quorum.Suspended() {
						t.Errorf("%s votes without its memory", h.name)
					}
					w.renewed(h)
				}
			})
		})
	}
}

// TestWholeFoundersImage: the founder gets an image of its card from the day when it was alone. It would be
// its own arbiter, and a second master.
func TestWholeFoundersImage(t *testing.T) {
	for name, image := range map[string]foundersImage{
		"after a shutdown":            {hosts: "n1 n2 v3", switchOff: (*testHost).shutdown},
		"with its term":               {hosts: "n1 n2 v3", switchOff: (*testHost).crash},
		"after another got its vote":  {hosts: "n1 n2 v3 v4", switchOff: (*testHost).crash, away: quorum.ReplaceAfter + time.Minute},
		"where gossip finds no other": {hosts: "n1 n2 v3", switchOff: (*testHost).crash, away: time.Minute, unseen: true},
	} {
		t.Run(name, func(t *testing.T) { whole(t, image.hosts, image.putBack) })
	}
}

type foundersImage struct {
	hosts     string
	switchOff func(*testHost) // before the image is made
	away      time.Duration   // from the failover until the image is put back
	unseen    bool            // at first gossip does not work: only raft calls the founder
}

func (f foundersImage) putBack(t *testing.T, w *world) {
	n1 := w.host("n1")
	n1.adopt(100)
	n1.boot()
	w.until(time.Minute, "n1 is the master", func() bool { return n1.phase().String() == "master" })
	f.switchOff(n1)
	image := n1.dir + "-day0"
	if err := os.CopyFS(image, os.DirFS(n1.dir)); err != nil {
		t.Fatal(err)
	}
	w.start()
	w.until(5*time.Minute, "a failover is possible", func() bool {
		m := w.master()
		if m == "" || len(w.host(m).voters()) != 3 {
			return false
		}
		j, err := w.host(m).agent.mastership.Forecast(t.Context())
		return err == nil && j.Possible
	})
	n1.crash()
	m := w.follows("n1", w.host("n2").term()+1)
	time.Sleep(f.away)
	keepsVote := m.isVoter("n1")
	if keepsVote != (f.away < quorum.ReplaceAfter) {
		t.Fatalf("after %v the voters are %v", f.away, m.voters())
	}
	if err := errors.Join(os.RemoveAll(n1.dir), os.Rename(image, n1.dir)); err != nil {
		t.Fatal(err)
	}
	for _, f := range []string{"pki/node.key", "pki/ca.key", "gossip.key"} {
		if err := os.Chmod(filepath.Join(n1.dir, f), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	join, port := n1.cfg.Join, n1.cfg.Gossip.Port
	if f.unseen {
		n1.cfg.Join, n1.cfg.Gossip.Port = nil, port+10
	}
	w.tell("the first image of n1's card is put back")
	n1.boot()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		select {
		case err := <-n1.done:
			if err == nil || !strings.Contains(err.Error(), "older than what this host has promised") {
				t.Fatalf("the agent of n1 ended with %v", err)
			}
			n1.done = nil
			n1.boot() // as systemd does
		default:
		}
	}
	if f.unseen {
		if !n1.agent.cluster.Quorum.Suspended() {
			t.Error("n1 has kept its old vote")
		}
		n1.shutdown()
		n1.cfg.Join, n1.cfg.Gossip.Port = join, port
		n1.boot()
	}
	w.until(3*time.Minute, "n1 follows the others", func() bool {
		return !n1.agent.cluster.Quorum.Suspended() && n1.isVoter("n1") == keepsVote && len(m.voters()) == 3 && slices.Equal(n1.voters(), m.voters())
	})
	if w.master() != m.name {
		t.Errorf("the master was %s, and is %s", m.name, w.master())
	}
}

// TestWholePromisesElsewhere: hosts that were in another cluster remember what was promised there. That does not
// count in this one.
func TestWholePromisesElsewhere(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		for _, h := range w.hosts {
			note := `{"cluster": "another", "by": {"n1": {"term": 90, "index": 9000}, "n2": {"term": 90, "index": 9000}, "v3": {"term": 90, "index": 9000}}}`
			if err := os.WriteFile(filepath.Join(h.dir, "promises.json"), []byte(note), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
		for _, h := range w.hosts {
			if h.agent.cluster.Quorum.Suspended() {
				t.Errorf("%s does not vote", h.name)
			}
		}
	})
}

// TestWholeRecoverBesideOldVote: a voter has an older copy of its vote, and the master is lost at the same
// time. The third voter cannot renew that vote alone. A person has it go on, and promotes the standby.
func TestWholeRecoverBesideOldVote(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
		w.keyed(3)
		n2.shutdown()
		putBack := n2.keepVote()
		n2.boot()
		w.ready("n1", 1)
		for i, to := range []string{"n2", "n1"} {
			w.until(2*time.Minute, to+" may follow", func() bool {
				_, err := n1.order(api.Order{Verb: api.VerbSwitchover, To: to})
				return err == nil
			})
			w.steady(to, uint64(i)+2)
		}
		rev, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "n2 has it", func() bool { return n2.copyRevision() >= rev })
		n2.crash()
		putBack()
		n1.crash()
		n2.boot()
		time.Sleep(time.Minute)
		for _, h := range []*testHost{n2, v3} {
			if p, first := h.problem("too few voters are left to renew the vote of n2"); !first || !strings.Contains(p.Do, "`sudo relevo recover` on v3") {
				t.Errorf("%s says: %+v", h.name, p)
			}
		}
		n2.recoverRefused("n1", "run this on v3")
		if p := v3.recoverable(); !slices.Equal(p.Lost, []string{"n1"}) {
			t.Errorf("the plan: %+v", p)
		}
		v3.recoverWithout("n1")
		w.until(2*time.Minute, "the vote of n2 is renewed", func() bool { return !n2.agent.cluster.Quorum.Suspended() && n2.arbiter() == "v3" })
		w.until(2*time.Minute, "n2 is the master", func() bool {
			_, _ = v3.order(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
			return w.master() == "n2"
		})
		if got := n2.data(); !slices.Contains(got.Rows, rev) {
			t.Errorf("n2 serves %v, without %d", got, rev)
		}
	})
}
