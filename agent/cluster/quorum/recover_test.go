package quorum

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var lostN2 = Recovery{Lost: []string{"n2"}, Machine: 7, By: "ann@n1", Why: "n2 burnt down", At: time.Unix(1, 0).UTC()}

// enrol enters members.
func (c *cluster) enrol(on *node, names ...string) {
	c.t.Helper()
	for i, n := range names {
		c.apply(on, Enrol(n, key(byte(i+1)), ""))
	}
}

// TestRecover: two of three voters are lost, with what they agreed on while the third was cut off.
// The third goes on alone with all that it knew. A surviving non-voter that knew more follows it,
// and a lost voter that joins again keeps nothing of its own state.
func TestRecover(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.dir = dir
		first := c.form(3, 1)
		c.enrol(first, "n1", "n2", "n3", "n4")
		c.apply(first, grant(1, "n2"))
		c.apply(first, SetPause(true, false, "bob", "for work"))
		c.agreed(1)
		c.net.cut(true, []string{"n1"}, c.names("n1"))
		rest := c.arbiter("n2", "n3")
		c.apply(rest, SetPause(false, true, "bob", ""))
		for term := uint64(2); term < 9; term++ {
			c.apply(rest, grant(term, "n3"))
		}
		c.await("n4 has it", func() bool { return c.nodes["n4"].State().Term == 8 })
		c.kill("n2")
		c.kill("n3")
		r := lostN2
		r.Lost = []string{"n2", "n3"}
		n1 := c.nodes["n1"]
		if err := n1.Recover(t.Context(), r); err != nil {
			t.Fatal(err)
		}
		s := n1.State()
		const term = 1 + recoveryTermJump
		if s.Term != term || s.Holder != "n1" || s.Machine != 7 || s.Released || s.Pause.Phase != Paused || s.Pause.By != "bob" || len(s.Trust.Members) != 2 || len(s.Trust.Removed) != 2 {
			t.Errorf("recovered: %+v", s)
		}
		if h := s.History; len(h) != 2 || h[1].Previous != "n2" || !h[1].Fenced || h[1].By != "ann@n1" || !strings.Contains(h[1].Reason, "burnt down") {
			t.Errorf("the history: %+v", h)
		}
		c.await("n1 leads alone", n1.IsLeader)
		if servers, err := n1.Servers(); err != nil || !slices.Equal(servers, []Server{{"n1", true}, {"n4", false}}) {
			t.Errorf("servers: %+v, %v", servers, err)
		}
		c.apply(n1, SetPause(false, true, "ann", ""))
		for _, n := range []string{"n4", "n2"} {
			c.net.cut(false, []string{"n1"}, []string{n})
			if n == "n2" {
				c.start(n, false)
			}
			if err := n1.AddNonvoter(t.Context(), n); err != nil {
				t.Fatal(err)
			}
			c.apply(n1, grant(n1.State().Term+1, n))
			c.await(n+" follows", func() bool { return c.nodes[n].State().Term == n1.State().Term })
			if s := c.nodes[n].State(); s.Holder != n || len(s.History) != len(n1.State().History) || s.History[1].Term != term {
				t.Errorf("%s kept something of its own: %+v", n, s)
			}
		}
		c.stopAll()
	})
}

// recoverIn starts n1 alone on a directory, and has it recover.
func recoverIn(t *testing.T, dir string, voter bool, r Recovery) (err error) {
	synctest.Test(t, func(t *testing.T) {
		cfg := newCluster(t).config("n1", false)
		cfg.Dir, cfg.Voter = dir, voter
		var q *Quorum
		if q, err = Open(cfg); err == nil {
			err = errors.Join(q.Recover(t.Context(), r), q.Close())
		}
	})
	return err
}

// TestRecoverPowerCut: after a power cut at any moment of the recovery, this node has either the
// old or the new state, and a second attempt leads to the new one.
func TestRecoverPowerCut(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.dir = dir
		first := c.form(2, 0)
		c.enrol(first, "n1", "n2")
		c.apply(first, grant(1, "n2"))
		c.agreed(1)
		c.stopAll()
	})
	n1 := filepath.Join(dir, "n1")
	clone := func(from string) string {
		t.Helper()
		to := t.TempDir()
		if err := os.CopyFS(to, os.DirFS(from)); err != nil {
			t.Fatal(err)
		}
		return to
	}
	redo := func(in string) error { return recoverIn(t, in, true, lostN2) }
	term := func(in string) uint64 {
		t.Helper()
		st := reopen(t, in)
		s, _, err := st.latestState("home")
		if err = errors.Join(err, st.Close()); err != nil {
			t.Fatal(err)
		}
		return s.Term
	}
	done := clone(n1)
	if err := redo(done); err != nil {
		t.Fatal(err)
	}
	made, err := filepath.Glob(filepath.Join(done, "snapshots", "*"))
	if err != nil || len(made) != 1 {
		t.Fatalf("snapshots: %v, %v", made, err)
	}
	name := filepath.Base(made[0])
	for _, x := range []struct {
		what, as string
		cut      func(in string) error
		want     uint64
	}{
		{"half of the snapshot", name + ".tmp", func(in string) error { return os.Remove(filepath.Join(in, "state.bin")) }, 1},
		{"the snapshot, not in its place", name + ".tmp", func(string) error { return nil }, 1},
		{"the snapshot, and the log before it", name, func(string) error { return nil }, 1 + recoveryTermJump},
	} {
		in := clone(n1)
		to := filepath.Join(in, "snapshots", x.as)
		if err := errors.Join(os.CopyFS(to, os.DirFS(made[0])), x.cut(to)); err != nil {
			t.Fatal(err)
		}
		if got := term(in); got != x.want {
			t.Errorf("%s: term %d, want %d", x.what, got, x.want)
		}
		err := redo(in)
		if got := term(in); got != 1+recoveryTermJump || (err == nil) != (x.want == 1) {
			t.Errorf("%s, and asked again: term %d, %v", x.what, got, err)
		}
	}
	if got := term(done); got != 1+recoveryTermJump {
		t.Errorf("term %d", got)
	}
}

func TestRecoverRefuses(t *testing.T) {
	for what, x := range map[string]struct {
		voter bool
		lost  []string
		says  string
	}{
		"no vote":    {false, []string{"n2"}, "set voter: true"},
		"never told": {true, []string{"n2"}, "never received"},
	} {
		err := recoverIn(t, t.TempDir(), x.voter, Recovery{Lost: x.lost})
		if err == nil || !strings.Contains(err.Error(), x.says) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, lost := range [][]string{nil, {"n1"}, {"n2", "n1"}} {
		if s, err := (State{Cluster: "home", Term: 1, Holder: "n2"}).afterRecovery("n1", Recovery{Lost: lost}); err == nil {
			t.Errorf("%v is lost: %+v", lost, s)
		}
	}
	// A node that cannot be the master leaves the holder as it is: a person chooses another.
	s, err := (State{Cluster: "home", Term: 3, Holder: "n2", InSync: []string{"n2", "n3"}}).afterRecovery("n1", Recovery{Lost: []string{"n2"}})
	if err != nil || s.Holder != "n2" || s.Term != 3+recoveryTermJump || !slices.Equal(s.InSync, []string{"n3"}) {
		t.Errorf("%+v, %v", s, err)
	}
}
