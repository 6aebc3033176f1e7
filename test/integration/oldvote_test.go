package integration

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
	"relevo.dev/relevo/test/testcluster"
)

// keepVote copies the vote of a host that is off, and returns what puts the copy back.
func keepVote(h *testcluster.Host) (putBack func()) {
	h.World.T.Helper()
	vote, kept := filepath.Join(h.Dir, cluster.QuorumDir), h.Dir+"-image"
	replace := func(to, from string) {
		if err := os.RemoveAll(to); err != nil {
			h.World.T.Fatal(err)
		}
		if err := os.CopyFS(to, os.DirFS(from)); err != nil {
			h.World.T.Fatal(err)
		}
	}
	replace(kept, vote)
	return func() {
		h.World.Tell("%s: an older copy of its vote is put back", h.Name)
		replace(vote, kept)
	}
}

// renewed waits until a host votes again after its vote was suspended.
func renewed(w *testcluster.World, h *testcluster.Host) {
	w.T.Helper()
	w.Until(2*time.Minute, "the others renew the vote of "+h.Name, func() bool {
		return !h.Agent.Cluster.Quorum.Suspended() && h.IsVoter(h.Name) && slices.Equal(h.Voters(), w.Host("n1").Voters()) && len(h.Voters()) == 3
	})
}

// pausedBehindOldVote brings about the worst case of an older vote: n1 and v3 agreed on a pause, so n1 runs
// without a deadline. n2 has not heard of it, and v3 has forgotten it. Then these two are alone.
func pausedBehindOldVote(t *testing.T, w *testcluster.World) {
	w.Hosts[0].Adopt(100)
	w.Start()
	w.Steady("n1", 1)
	n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
	v3.Shutdown()
	putBack := keepVote(v3)
	v3.Boot()
	w.Ready("n1", 1)
	n2.Crash()
	w.Until(time.Minute, "the cluster is paused", func() bool {
		_, err := n1.Order(api.Order{Verb: api.VerbPause, Why: "new switch"})
		return err == nil || n1.State().Pause.Phase == quorum.Paused
	})
	w.Until(time.Minute, "v3 has agreed", func() bool { return v3.State().Pause.Phase == quorum.Paused })
	time.Sleep(10 * time.Second)
	v3.Crash()
	putBack()
	v3.Boot()
	w.Isolate(n1, true)
	n2.Boot()
	time.Sleep(2 * time.Minute)
}

// TestOldVoteAndPause: two hosts that do not know of a pause would elect an arbiter and make a second
// master. The one that has forgotten it learns so from n1 when it starts, and does not vote.
func TestOldVoteAndPause(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		pausedBehindOldVote(t, w)
		v3 := w.Host("v3")
		if !v3.Agent.Cluster.Quorum.Suspended() || v3.Arbiter() != "" || w.Master() != "n1" {
			t.Errorf("suspended %v, arbiter %q, master %q", v3.Agent.Cluster.Quorum.Suspended(), v3.Arbiter(), w.Master())
		}
		w.Isolate(w.Host("n1"), false)
		renewed(w, v3)
		if p := v3.State().Pause.Phase; p != quorum.Paused {
			t.Errorf("the cluster is %s", p)
		}
	})
}

// TestOldVote: a host gets an older copy of its vote in an election, and in a takeover. The cluster goes
// on with the votes of the others, and renews that vote.
func TestOldVote(t *testing.T) {
	for name, during := range map[string]func(w *testcluster.World, old *testcluster.Host, putBack func()){
		"then an election": func(w *testcluster.World, old *testcluster.Host, putBack func()) {
			putBack()
			old.Boot()
			w.Host(w.Host("n1").Arbiter()).Crash()
		},
		"in an election": func(w *testcluster.World, old *testcluster.Host, putBack func()) {
			w.Host(w.Host("n1").Arbiter()).Crash()
			putBack()
			old.Boot()
		},
		"then a takeover": func(w *testcluster.World, old *testcluster.Host, putBack func()) {
			putBack()
			old.Boot()
			w.Host("n1").Crash()
		},
		"in a takeover": func(w *testcluster.World, old *testcluster.Host, putBack func()) {
			w.Host("n1").Crash()
			putBack()
			old.Boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3 v4 v5", func(t *testing.T, w *testcluster.World) {
				v5 := w.Host("v5")
				w.Until(time.Minute, "five vote", func() bool { return len(v5.Voters()) == 5 })
				v5.Shutdown()
				putBack := keepVote(v5)
				v5.Boot()
				w.Ready("n1", 1)
				for i, to := range []string{"n2", "n1"} {
					if _, err := w.Host("n1").Order(api.Order{Verb: api.VerbSwitchover, To: to}); err != nil {
						t.Fatal(err)
					}
					w.Steady(to, uint64(i)+2)
				}
				v5.Shutdown()
				w.Until(time.Minute, "the arbiter is another", func() bool { a := w.Host("n1").Arbiter(); return a != "" && a != "v5" && a != "n1" })
				during(w, v5, putBack)
				w.Until(2*time.Minute, "there is a master, and v5 votes again", func() bool {
					return w.Master() != "" && !v5.Agent.Cluster.Quorum.Suspended() && v5.IsVoter("v5") && v5.State().Term >= 3 && v5.Arbiter() != ""
				})
			})
		})
	}
}

// TestLostVote: the directory with a host's vote was emptied, or a file in it is damaged.
func TestLostVote(t *testing.T) {
	for name, spoil := range map[string]func(dir string) error{
		"emptied": os.RemoveAll,
		"damaged": func(dir string) error { return os.Truncate(filepath.Join(dir, "ballot"), 20) },
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				for _, h := range []*testcluster.Host{w.Host("v3"), w.Host("n1")} { // n1 founded the cluster, and must not found another
					h.Shutdown()
					if err := spoil(filepath.Join(h.Dir, cluster.QuorumDir)); err != nil {
						t.Fatal(err)
					}
					h.Boot()
					if !h.Agent.Cluster.Quorum.Suspended() {
						t.Errorf("%s votes without its memory", h.Name)
					}
					renewed(w, h)
				}
			})
		})
	}
}

// TestFoundersImage: the founder gets an image of its card from the day when it was alone. It would be
// its own arbiter, and a second master.
func TestFoundersImage(t *testing.T) {
	for name, image := range map[string]foundersImage{
		"after a shutdown":            {hosts: "n1 n2 v3", switchOff: (*testcluster.Host).Shutdown},
		"with its term":               {hosts: "n1 n2 v3", switchOff: (*testcluster.Host).Crash},
		"after another got its vote":  {hosts: "n1 n2 v3 v4", switchOff: (*testcluster.Host).Crash, away: quorum.ReplaceAfter + time.Minute},
		"where gossip finds no other": {hosts: "n1 n2 v3", switchOff: (*testcluster.Host).Crash, away: time.Minute, unseen: true},
	} {
		t.Run(name, func(t *testing.T) { testcluster.Run(t, image.hosts, image.putBack) })
	}
}

type foundersImage struct {
	hosts     string
	switchOff func(*testcluster.Host) // before the image is made
	away      time.Duration           // from the failover until the image is put back
	unseen    bool                    // at first gossip does not work: only raft calls the founder
}

func (f foundersImage) putBack(t *testing.T, w *testcluster.World) {
	n1 := w.Host("n1")
	n1.Adopt(100)
	n1.Boot()
	w.Until(time.Minute, "n1 is the master", func() bool { return n1.Phase().String() == "master" })
	f.switchOff(n1)
	image := n1.Dir + "-day0"
	if err := os.CopyFS(image, os.DirFS(n1.Dir)); err != nil {
		t.Fatal(err)
	}
	w.Start()
	w.Until(5*time.Minute, "a failover is possible", func() bool {
		m := w.Master()
		if m == "" || len(w.Host(m).Voters()) != 3 {
			return false
		}
		j, err := w.Host(m).Agent.Mastership.Forecast(t.Context())
		return err == nil && j.Possible
	})
	n1.Crash()
	m := w.Follows("n1", w.Host("n2").Term()+1)
	time.Sleep(f.away)
	keepsVote := m.IsVoter("n1")
	if keepsVote != (f.away < quorum.ReplaceAfter) {
		t.Fatalf("after %v the voters are %v", f.away, m.Voters())
	}
	if err := errors.Join(os.RemoveAll(n1.Dir), os.Rename(image, n1.Dir)); err != nil {
		t.Fatal(err)
	}
	for _, f := range []string{"pki/node.key", "pki/ca.key", "gossip.key"} {
		if err := os.Chmod(filepath.Join(n1.Dir, f), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	join, port := n1.Config.Join, n1.Config.Gossip.Port
	if f.unseen {
		n1.Config.Join, n1.Config.Gossip.Port = nil, port+10
	}
	w.Tell("the first image of n1's card is put back")
	n1.Boot()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		select {
		case err := <-n1.Done:
			if err == nil || !strings.Contains(err.Error(), "lets the others renew the vote") {
				t.Fatalf("the agent of n1 ended with %v", err)
			}
			n1.Done = nil
			n1.Boot() // as systemd does
		default:
		}
	}
	if f.unseen {
		if !n1.Agent.Cluster.Quorum.Suspended() {
			t.Error("n1 has kept its old vote")
		}
		n1.Shutdown()
		n1.Config.Join, n1.Config.Gossip.Port = join, port
		n1.Boot()
	}
	w.Until(3*time.Minute, "n1 follows the others", func() bool {
		return !n1.Agent.Cluster.Quorum.Suspended() && n1.IsVoter("n1") == keepsVote && len(m.Voters()) == 3 && slices.Equal(n1.Voters(), m.Voters())
	})
	if w.Master() != m.Name {
		t.Errorf("the master was %s, and is %s", m.Name, w.Master())
	}
}

// TestPromisesElsewhere: hosts that were in another cluster remember what was promised there. That does not
// count in this one.
func TestPromisesElsewhere(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		for _, h := range w.Hosts {
			note := `{"cluster": "another", "by": {"n1": {"term": 90, "index": 9000}, "n2": {"term": 90, "index": 9000}, "v3": {"term": 90, "index": 9000}}}`
			if err := os.WriteFile(filepath.Join(h.Dir, "promises.json"), []byte(note), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		for _, h := range w.Hosts {
			if h.Agent.Cluster.Quorum.Suspended() {
				t.Errorf("%s does not vote", h.Name)
			}
		}
	})
}

// TestRecoverBesideOldVote: a voter has an older copy of its vote, and the master is lost at the same
// time. The third voter cannot renew that vote alone. A person has it go on, and promotes the standby.
func TestRecoverBesideOldVote(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		w.Keyed()
		n2.Shutdown()
		putBack := keepVote(n2)
		n2.Boot()
		w.Ready("n1", 1)
		for i, to := range []string{"n2", "n1"} {
			w.Until(2*time.Minute, to+" may follow", func() bool {
				_, err := n1.Order(api.Order{Verb: api.VerbSwitchover, To: to})
				return err == nil
			})
			w.Steady(to, uint64(i)+2)
		}
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n2 has it", func() bool { return n2.CopyRevision() >= rev })
		n2.Crash()
		putBack()
		n1.Crash()
		n2.Boot()
		time.Sleep(time.Minute)
		for _, h := range []*testcluster.Host{n2, v3} {
			if p, first := findProblem(h, "too few voters are left to renew the vote of n2"); !first || !strings.Contains(p.Do, "`sudo relevo recover` on v3") {
				t.Errorf("%s says: %+v", h.Name, p)
			}
		}
		recoverRefused(n2, "n1", "run this on v3")
		if p := recoverable(v3); !slices.Equal(p.Lost, []string{"n1"}) {
			t.Errorf("the plan: %+v", p)
		}
		recoverWithout(v3, "n1")
		w.Until(2*time.Minute, "the vote of n2 is renewed", func() bool { return !n2.Agent.Cluster.Quorum.Suspended() && n2.Arbiter() == "v3" })
		w.Until(2*time.Minute, "n2 is the master", func() bool {
			_, _ = v3.Order(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
			return w.Master() == "n2"
		})
		if got := n2.Data(); !slices.Contains(got.Rows, rev) {
			t.Errorf("n2 serves %v, without %d", got, rev)
		}
	})
}
