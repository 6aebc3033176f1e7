package lost

import (
	"fmt"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

func TestTally(t *testing.T) {
	dir := t.TempDir()
	w, then := kinetest.New(t, filepath.Join(dir, "now.db"), false), filepath.Join(dir, "then.db")
	for _, k := range []string{"pods/default/same", "pods/default/changed", "secrets/shop/deleted", "pods/default/gone-before", "leases/kube-node-lease/pi"} {
		w.Put("/registry/"+k, "1")
	}
	w.Delete("/registry/pods/default/gone-before")
	fork(t, w, then)
	for _, k := range []string{"pods/default/changed", "pods/default/new", "pods/default/brief", "leases/kube-node-lease/pi"} {
		w.Put("/registry/"+k, "2")
	}
	w.Delete("/registry/pods/default/brief")
	w.Delete("/registry/secrets/shop/deleted")
	for now, want := range map[string]string{
		w.Path: "pods +0 ~1 -1 [~default/changed -default/new]; secrets +1 ~0 -0 [+shop/deleted]; ",
		"":     "pods +2 ~0 -0 [+default/changed +default/same]; secrets +1 ~0 -0 [+shop/deleted]; ",
		then:   "",
	} {
		changes, err := Tally(t.Context(), Kine{}, now, then)
		got := ""
		for _, c := range changes {
			got += fmt.Sprintf("%s +%d ~%d -%d %v; ", c.Resource, c.Returns, c.Reverts, c.Goes, c.Examples)
		}
		if err != nil || got != want {
			t.Errorf("in the place of %q: %s%v; want %s", now, got, err, want)
		}
	}
}
