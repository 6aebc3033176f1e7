package lost

import (
	"fmt"
	"os"
	"testing"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestFindRewound: the master continued on an older datastore without a jump, and this host set its replica aside.
func TestFindRewound(t *testing.T) {
	for _, c := range []struct {
		name        string
		lost, since int
		promoted    bool
	}{
		{"nothing is lost", 0, 9, false},
		{"the master is still behind", 5, 0, false},
		{"it has reused the revisions", 5, 9, false},
		{"another master followed", 5, 9, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p, _, present, _ := oldMaster(t)
			p.Datastore = ""
			path := kept.Name(p.Copy, 2, 1)
			fork(t, present, path)
			old, common := kinetest.New(t, path, false), present.Head()
			for i := range c.lost {
				old.Put(fmt.Sprint("/registry/secrets/default/lost", i), "1")
			}
			for i := range c.since {
				present.Put(fmt.Sprint("/registry/secrets/default/since", i), "1")
			}
			if c.promoted {
				present.DB.Close()
				promote(t, p.Copy, 3, 1)
			}
			f := find(t, p)
			k := f.Kept[0]
			if n, err := p.Count(t.Context(), f, k); err != nil || n != c.lost || k.Rewound != (n > 0) || k.Rewound && (k.Common != common || k.Term != 2) {
				t.Errorf("%d objects in %+v: %v", n, k, err)
			}
		})
	}
}

func TestPin(t *testing.T) {
	p, old, _, _ := oldMaster(t)
	for term := range uint64(4) {
		fork(t, old, kept.Name(p.Copy, term+1, 1))
	}
	oldest := find(t, p).Kept[0]
	oldest.Common-- // as if the rows no longer showed it
	for _, on := range []bool{true, false} {
		if err := p.Pin(oldest, on); err != nil {
			t.Fatal(err)
		}
		if err := kept.Prune(p.Copy, 4); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(oldest.Path); (err == nil) != on || on && find(t, p).Kept[0] != oldest {
			t.Errorf("pinned: %v: %v, %+v", on, err, find(t, p))
		}
	}
}
