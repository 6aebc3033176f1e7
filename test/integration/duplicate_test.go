package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/testcluster"
)

// TestCopiedCard: a copy of the master's SD card boots in another board. The others know that the name
// is taken: the copy waits, and takes the name when the first board is lost.
func TestCopiedCard(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		c := w.CopyCard(w.Host("n1"), "10.0.0.9")
		booted := make(chan struct{})
		go func() { c.Boot(); close(booted) }()
		time.Sleep(5 * time.Minute)
		select {
		case <-booted:
			t.Fatal("the copy takes part while the other n1 is a member")
		default:
		}
		w.Host("n1").Crash()
		m := w.Follows("n1", 2)
		w.Until(time.Minute, "the copy takes part", func() bool {
			select {
			case <-booted:
				return true
			default:
				return false
			}
		})
		w.Until(time.Minute, "the copy is a standby with the new data", func() bool { return c.CopyRevision() == m.Data().Last() })
	})
}

// TestDuplicate: the same, but the copy has forgotten the addresses of the others, and is a member
// before it is found out. It never runs the control plane, does not end the term of the master, and ends by
// itself.
func TestDuplicate(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		c := w.CopyCard(w.Host("n1"), "10.0.0.9")
		if err := os.Remove(filepath.Join(c.Dir, "peers")); err != nil {
			t.Fatal(err)
		}
		c.Boot()
		select {
		case err := <-c.Done:
			if err == nil || !strings.Contains(err.Error(), "another machine called n1") {
				t.Errorf("the copy ended with %v", err)
			}
			c.Done, c.Agent = nil, nil
		case <-time.After(10 * time.Minute):
			t.Error("the copy does not end")
		}
		if c.Data().Term != 0 || w.Overlaps > 0 {
			t.Errorf("the copy was promoted: %+v", c.Data())
		}
		time.Sleep(time.Minute)
		if s := w.Host("n2").State(); s.Holder != "n1" || s.Released || s.Term != 1 {
			t.Errorf("the state is %+v", s)
		}
		w.Ready("n1", 1)
	})
}

// TestSameMachineID: hosts whose card was copied after its first start have one machine-id. The status
// and the doctor warn of all at once.
func TestSameMachineID(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) { // which share one directory in place of /
		told := func() (named string, found string) {
			t.Helper()
			st, err := w.Host("n2").Ask().Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range st.Problems {
				if strings.Contains(p.What, "have one machine-id") {
					named += p.Values.Node
				}
			}
			for _, f := range w.Host("n2").Doctor() {
				if f.Check == "machine-id" {
					found = f.Result + " " + f.What
				}
			}
			return named, found
		}
		if named, found := told(); named != "" || !strings.HasPrefix(found, "unknown ") { // they have none yet
			t.Errorf("the status names %q, %s", named, found)
		}
		if err := os.MkdirAll(filepath.Join(w.Machine, "etc"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(w.Machine, "etc/machine-id"), []byte("0123456789abcdef0123456789abcdef\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		if named, found := told(); named != "n1, n2, n3" || found != "warning a card was copied after its first start: n1 has the machine-id of this host; n3 has the machine-id of this host" {
			t.Errorf("the status names %q, %s", named, found)
		}
	})
}
