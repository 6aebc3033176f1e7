package integration

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// overlay switches the overlay file system of a host that is off on: from now on each boot brings back what
// is on its disk now.
func overlay(h *testcluster.Host) {
	h.World.T.Helper()
	h.World.Tell("%s: its file system is an overlay in memory from now on", h.Name)
	h.World.CopyDisk(h.Dir, h.Dir+"-lower")
	h.Machine = h.Dir + "-machine"
	const mounts = "24 1 0:23 / / rw - overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work\n"
	if err := errors.Join(os.MkdirAll(filepath.Join(h.Machine, "proc/self"), 0o755), os.WriteFile(filepath.Join(h.Machine, "proc/self/mountinfo"), []byte(mounts), 0o644)); err != nil {
		h.World.T.Fatal(err)
	}
}

// forgetAndBoot cuts the power of such a host, and switches it on again.
func forgetAndBoot(h *testcluster.Host) {
	h.World.T.Helper()
	h.Crash()
	if err := os.RemoveAll(h.Dir); err != nil {
		h.World.T.Fatal(err)
	}
	h.World.CopyDisk(h.Dir+"-lower", h.Dir)
	h.Boot()
}

// findProblem returns the first problem in the status of h that has a text in it.
func findProblem(h *testcluster.Host, text string) (p api.Problem, first bool) {
	s, err := h.Ask().Status(h.World.T.Context())
	if err != nil {
		return p, false
	}
	k := slices.IndexFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, text) })
	if k < 0 {
		return p, false
	}
	return s.Problems[k], k == 0
}

// TestForgetfulVoter: a voter whose file system is an overlay in memory from its next boot on gets no
// vote and is no standby. Another member gets its vote, and the failover goes on without it.
func TestForgetfulVoter(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		idle := w.Voteless()
		if idle.Name == "n1" {
			t.Fatal("the master has no vote")
		}
		gone := w.Host("n2")
		if !n1.IsVoter(gone.Name) {
			gone = w.Host("n3")
		}
		gone.Crash()
		overlay(gone)
		forgetAndBoot(gone)
		w.Until(2*time.Minute, "another host has its vote", func() bool {
			return len(n1.Voters()) == 3 && !n1.InRaft(gone.Name) && n1.IsVoter(idle.Name)
		})
		w.Sees(gone.Name, api.RoleMember)
		p, _ := findProblem(n1, gone.Name+": "+gone.Dir+" lies in memory")
		if p.Severity != api.Warning || !strings.Contains(p.Do, "disk of its own") {
			t.Errorf("the status of n1 says %+v", p)
		}
		for range 3 { // each boot brings the vote of that time back
			forgetAndBoot(gone)
			w.Until(time.Minute, gone.Name+" is heard", func() bool { return n1.Hears(gone.Name) })
			time.Sleep(20 * time.Second)
			if gone.Arbiter() != "" || len(gone.Voters()) > 0 || n1.InRaft(gone.Name) {
				t.Fatalf("%s takes part in raft: arbiter %q, voters %v", gone.Name, gone.Arbiter(), gone.Voters())
			}
		}
		w.Steady("n1", 1)
		n1.Crash()
		if m := w.Follows("n1", 2); m == gone {
			t.Errorf("%s is the master", m.Name)
		}
	})
}

// TestForgetfulCluster: without the board that forgets there are too few voters. The status says so
// first, and what to do. When the board keeps its state again, it has a vote again.
func TestForgetfulCluster(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, v3 := w.Host("n1"), w.Host("v3")
		v3.Crash()
		overlay(v3)
		forgetAndBoot(v3)
		w.Until(2*time.Minute, "one votes", func() bool { return len(n1.Voters()) == 1 })
		w.Until(time.Minute, "the status says first why there is no failover", func() bool {
			p, first := findProblem(n1, "no automatic failover: fewer than 3 voters, since v3 keeps its state in memory")
			return first && p.Severity == api.Critical && strings.Contains(p.Do, "on v3: put relevo's folder (`data_dir`) on a disk")
		})
		v3.Crash()
		v3.Machine = ""
		v3.Boot()
		w.Steady("n1", 1)
		if len(n1.Voters()) != 3 {
			t.Errorf("voters: %v", n1.Voters())
		}
	})
}

// TestForgetfulMajority: two of three voters forget at once, so nobody can agree on taking their votes
// away. They give no vote to the third, and the status says why there is no quorum.
func TestForgetfulMajority(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		n2.Crash()
		v3.Crash()
		for _, h := range []*testcluster.Host{n2, v3} {
			overlay(h)
			forgetAndBoot(h)
		}
		w.Until(2*time.Minute, "n1 has stopped", func() bool { return w.Master() == "" })
		time.Sleep(2 * time.Minute)
		if m := w.Master(); m != "" || n1.Arbiter() != "" {
			t.Errorf("master %q, arbiter %q", m, n1.Arbiter())
		}
		if p, first := findProblem(n1, "n2 and v3 keep their state in memory and have no vote"); !first || !strings.Contains(p.Do, "raspi-config") {
			t.Errorf("the status says %+v", p)
		}
		n2.Crash()
		n2.Machine = ""
		n2.Boot()
		w.Until(2*time.Minute, "there is a master again", func() bool { return w.Master() != "" })
	})
}

// TestForgetfulFounder: nobody founds a cluster that is gone after a boot.
func TestForgetfulFounder(t *testing.T) {
	testcluster.Run(t, "n1", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		overlay(n1)
		if err := n1.NewAgent().Open(t.Context()); !errors.Is(err, agent.ErrInMemory) || !strings.Contains(err.Error(), "disk of its own") {
			t.Errorf("%v", err)
		}
	})
}
