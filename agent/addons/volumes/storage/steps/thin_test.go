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

// has checks that a generation is the copy that changeAt has made of a text.
func (p *pair) has(number int, text string) {
	p.Helper()
	if got, want := p.activate(number, "echo $(cat f; ls)"), text+" f only-"+text; got != want {
		p.Errorf("generation %d has %q, want %q", number, got, want)
	}
}

func TestThinHistory(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	minutes := []int{0, 1, 2, 59, 60, 61, 62, 600, 601, 602, 620, 631}
	for _, minute := range minutes {
		p.changeAt(minute, fmt.Sprint(minute))
	}
	kept := []int{1, 4, 7, 8, 9, 10, 11, 12}
	if got := p.numbers(); !slices.Equal(got, kept) {
		t.Fatalf("it has the generations %v", got)
	}
	standby := p.sh(p.second, "stat -c %i data.new/f")
	if got := p.activate(12, "stat -c %i f"); got != standby {
		t.Error("the copy that stood by was not taken")
	}
	for _, number := range kept {
		p.has(number, fmt.Sprint(minutes[number-1]))
	}
	if got := p.sh(p.second, "grep -l redundant copies/*/copy.json || true"); got != "" {
		t.Errorf("these are not compacted: %s", got)
	}
	p.sh(p.second, ": >copies/4/copy.json")
	p.has(1, "0")
}

// A power cut may end the thinning after its decision, or after any of its renames.
func TestInterruptedThinning(t *testing.T) {
	for _, done := range []string{"true", "mv 2/undo/1 1/undo/2", "mv 2/undo/1 1/undo/2; mv 2/undo/removed/* 1/undo/removed"} {
		for _, goesOn := range []bool{false, true} {
			p := newPair(t, scratch.InMemory)
			for minute, text := range []string{"first", "second", "third"} {
				p.changeAt(minute, text)
			}
			p.sh(p.second, `cd copies; sed -i 's/^{/{"base":3,/' 1/copy.json; `+done)
			if got := p.numbers(); !slices.Equal(got, []int{1, 3}) {
				t.Errorf("after %q it offers %v", done, got)
			}
			if goesOn {
				p.changeAt(3, "fourth")
			}
			p.has(1, "first")
			p.has(3, "third")
		}
	}
}

func TestNumberOfACopyThatBecameTheData(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.change("echo 1 >count")
	p.setRoom(1)
	p.activate(0, "rm -r ../data")
	p.setRoom(1 << 40)
	if p.change("echo 2 >count"); !slices.Equal(p.numbers(), []int{2}) {
		t.Errorf("it offers %v", p.numbers())
	}
}

func TestFrequentCopiesOnATightDisk(t *testing.T) {
	var all []generation
	for minute := range 8 * 60 {
		if minute%60 == 0 || minute >= 7*60+30 {
			all = append(all, generation{At: time.Unix(int64(60*minute), 0), Transient: true})
		}
	}
	tight := Space{Free: 150 << 20, Total: 1000 << 20}
	if got := countSurplus(all, tight, true, time.Time{}); got != 3 {
		t.Errorf("%d of the eight hourly copies go", got)
	}
	all[1].offered = true
	if got := countSurplus(all, tight, true, time.Time{}); got != 1 {
		t.Errorf("%d go, although the second is on offer", got)
	}
	if got := countSurplus(all, Space{Total: tight.Total}, true, time.Time{}); got != 3 {
		t.Errorf("%d go on a full disk", got)
	}
}

// After a power cut in a merge of release 9, the older copies must not be restored through half a log.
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
