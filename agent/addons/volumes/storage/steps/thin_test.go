package steps

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/test/scratch"
)

// changeAt writes a text, and copies it as an automatic failover does at some minute.
func (p *pair) changeAt(minute int, text string) {
	p.Helper()
	p.sh(p.on, "echo "+text+" >data/f; rm -f data/only-*; echo >data/only-"+text)
	ticket, c, err := p.fetch()
	ok(p.T, err)
	c.At, c.Transient = time.Unix(int64(60*minute), 0), true
	ok(p.T, p.do(p.second, Keep, Args{Ticket: ticket, Copy: &c, StageForFailover: true}, nil))
}

func TestThinHistory(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	for _, minute := range []int{0, 1, 2, 59, 60, 61, 62, 600, 601, 602} {
		p.changeAt(minute, fmt.Sprint(minute))
	}
	if got := p.numbers(); !slices.Equal(got, []int{1, 2, 3, 4, 5}) {
		t.Fatalf("it has the generations %v", got)
	}
	standby := p.sh(p.second, "stat -c %i data.new/f")
	if got := p.activate(0, "stat -c %i f"); got != standby {
		t.Error("the copy that stood by was not taken")
	}
	for number, minute := range map[int]string{1: "0", 2: "59", 3: "62", 4: "600", 5: "602"} {
		if got, want := p.activate(number, "echo $(cat f; ls)"), minute+" f only-"+minute; got != want {
			t.Errorf("generation %d has %q, want %q", number, got, want)
		}
	}
}

// After a power cut in a merge, the older copies must not be restored through half a log.
func TestInterruptedMerge(t *testing.T) {
	for _, done := range []string{"true", "mv 2/undo/1 1/undo/2", "mv 2/undo/1 1/undo/2; mv 2/undo/removed/* 1/undo/removed"} {
		p := newPair(t, scratch.InMemory)
		p.changeAt(0, "first")
		p.changeAt(1, "second")
		p.sh(p.on, "echo third >data/f; rm data/only-*")
		_, _, err := p.fetch()
		ok(t, err)
		p.sh(p.second, "cd copies; echo {} >3/merge.json; "+done)
		if first, last := p.activate(1, "echo $(cat f; ls)"), p.activate(0, "echo $(cat f; ls)"); first != "first f only-first" || last != "third f" {
			t.Errorf("after %q it has %q and %q", done, first, last)
		}
	}
}

// A failover in the middle of a transfer takes the copy that stands by, and does not wait for a roll back.
func TestStandByDuringTransfer(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.changeAt(0, "first")
	p.sh(p.on, "echo second >data/f")
	_, _, err := p.fetch()
	ok(t, err)
	if got := p.activate(0, "cat f ../copies/2/data/f | xargs"); got != "first second" {
		t.Errorf("the data and the unfinished generation have %q", got)
	}
}
