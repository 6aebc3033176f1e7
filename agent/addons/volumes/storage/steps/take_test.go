package steps

import (
	"fmt"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/test/scratch"
)

func TestReusedInodeNeedsNoRoom(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.change("head -c 2M /dev/urandom >film")
	p.change("mv film note; echo small >note")
	if got := p.sh(p.second, "find copies/1/undo -maxdepth 1 -type f -size +100k"); got != "" {
		t.Errorf("the deleted file was written again, to %s", got)
	}
}

func TestLongTransferContinuesAfterBreak(t *testing.T) {
	for growth, continues := range map[int64]bool{0: false, 2 * maxUndoneGrowth: true} {
		p := newPair(t, scratch.InMemory)
		p.change("echo 1 >count")
		p.sh(p.second, "cp copies/1/"+stampsFile+" .")
		p.sh(p.on, "echo begun >data/film")
		_, _, err := p.fetch()
		ok(t, err)
		p.sh(p.second, "mv "+stampsFile+" copies/1; rm copies/2/"+stampsFile) // as before the transfer's end
		copies := (&task{dir: p.second.Root + "/a"}).readHistory()
		target, err := copies.openTarget(t.Context(), mirror.Summary{Size: growth})
		if kept := exists(target.Dir + "/film"); err != nil || kept != continues {
			t.Errorf("after %d bytes, what has arrived is kept: %v; %v", growth, kept, err)
		}
	}
}

func TestDoubtfulCopyStartsWithWarning(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, "seq 900000 >data/db")
	p.changeAt(0, "first")
	p.damage("copies/1/data/db")
	p.verify()
	report := new(step.Report)
	_, err := p.second.Steps()[Activate].Do(t.Context(), []byte(`{"name": "a", "ticket": "one"}`), report)
	if err != nil || !strings.Contains(fmt.Sprint(report), "may be damaged") {
		t.Errorf("it reports %v: %v", report, err)
	}
}
