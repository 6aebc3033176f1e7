//go:build e2e

package hosts

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

func TestCardFaults(t *testing.T) {
	t.Parallel()
	lab := OpenLab(t, Options{Slow: map[string]Profile{"n1": {Cores: 0.4, MemoryMB: 200}}})
	defer func() {
		ok(t, lab.Close())
		ok(t, Until(seconds(t, 30), "the hung card to be detached", func(context.Context) error {
			if out := must(output(exec.Command("losetup")))(t); strings.Contains(out, lab.Dir+"/n1/card.img (deleted)") {
				return fmt.Errorf("losetup has:\n%s", out)
			}
			return nil
		}))
	}()
	h := must(lab.AddHosts(t.Context(), "n1"))(t)[0]
	ok(t, h.Boot(seconds(t, 120)))
	fails := func(script string) {
		t.Helper()
		if _, err := h.Script(seconds(t, 30), script); err == nil {
			t.Errorf("`%s` still works", script)
		}
	}
	hang := func() {
		t.Helper()
		ok(t, h.HangCard())
		must(h.Script(seconds(t, 30), "touch /srv/late >/dev/null 2>&1 & until grep -q '(touch) D' /proc/$!/stat; do sleep 0.1; done; test ! -e /srv/late"))(t)
	}
	repair := func() {
		t.Helper()
		ok(t, h.PowerCut(seconds(t, 60)))
		ok(t, h.RepairCard(seconds(t, 60)))
		ok(t, h.Boot(seconds(t, 120)))
	}

	page := strings.Repeat("a", pageSize)
	ok(t, h.WriteFile(seconds(t, 30), "/srv/file", []byte(page+"b"), 0o600))
	ok(t, h.ZeroPages("/srv/file", "b"))
	if got := string(must(h.ReadFile(seconds(t, 30), "/srv/file"))(t)); got != page+"\x00" {
		t.Errorf("the file has %q, want its second page zeroed", got)
	}

	ok(t, h.CardFails())
	fails("touch /srv/new")
	must(h.ReadFile(seconds(t, 30), "/srv/file"))(t)
	repair()

	ok(t, h.DropCard())
	fails("true")
	repair()

	hang()
	ok(t, h.ThawCard())
	must(h.Script(seconds(t, 30), "while pgrep -x touch; do sleep 0.1; done; rm /srv/late"))(t)
	hang()
	repair()
	hang() // the lab has to end all the same
}
