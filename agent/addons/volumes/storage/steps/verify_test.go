package steps

import (
	"cmp"
	"fmt"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/test/scratch"
)

// verify compares all of the newest copy, and returns the damaged file.
func (p *pair) verify() string {
	p.Helper()
	p.tickets++
	args := Args{Ticket: fmt.Sprint("t", p.tickets), From: "on", Trace: true, Share: mirror.Share{Length: 1}}
	attested := make(chan error, 1)
	go func() { attested <- p.do(p.on, Attest, args, nil) }()
	var result Verified
	ok(p.T, cmp.Or(p.do(p.second, Verify, args, &result), <-attested))
	return result.Damaged
}

// damage changes a byte of a file on the second host, and keeps its modification time.
func (p *pair) damage(file string) {
	p.sh(p.second, "f=$(echo "+file+"); touch -r $f time; printf '?' | dd of=$f bs=1 seek=5000000 conv=notrunc status=none; touch -r time $f")
}

func TestDamageIsFoundAndRepaired(t *testing.T) {
	for _, file := range []string{"copies/1/data/db", "data.new/db"} {
		p := newPair(t, scratch.InMemory)
		p.sh(p.on, "seq 900000 >data/db")
		p.changeAt(0, "first")
		p.sh(p.on, "echo later >data/f")
		if got := p.verify(); got != "" {
			t.Errorf("a change counts as damage of %s", got)
		}
		// A card that decays changes no metadata, so have the stamps match again.
		second := &task{dir: p.second.Root + "/a"}
		gen := second.readHistory().usable[0]
		stamps := second.stagedStamps(t.Context(), gen)
		p.damage(file)
		staged, err := mirror.Measure(t.Context(), second.stagedDir())
		ok(t, cmp.Or(err, writeStamps(second.stagedStampsPath(), stagedKey(gen, staged), stamps)))

		if got := p.verify(); got != file || second.readHistory().usable[0].Settled {
			t.Errorf("found %q, want %s and a copy that is due", got, file)
		}
		p.changeAt(1, "second")
		p.sh(p.second, "seq 900000 | cmp - data.new/db; cmp data.new/db copies/*/data/db")
		if got := p.verify(); got != "" {
			t.Errorf("after the repair: %s", got)
		}
	}
}

func TestFailoverTakesTheSoundOne(t *testing.T) {
	for _, file := range []string{"copies/1/data/db", "data.new/db"} {
		p := newPair(t, scratch.InMemory)
		p.sh(p.on, "seq 900000 >data/db")
		p.changeAt(0, "first")
		p.damage(file)
		if file != "data.new/db" { // A write to that shows without a verification.
			p.verify()
		}
		p.activate(0, "seq 900000 | cmp - db")
	}
}

func TestRenamedDirectoryNeedsNoRoom(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, "mkdir data/photos; seq 900000 | split -b 100k - data/photos/")
	p.changeAt(0, "first")
	used := func() int64 {
		summary, _ := mirror.Measure(t.Context(), p.second.Root)
		return summary.Size
	}
	before := used()
	inodes := p.sh(p.second, "stat -c %i copies/*/data/photos/aa data.new/photos/aa")
	p.setRoom(1 << 20)
	p.sh(p.on, "cd data; mkdir -p archive/old; mv photos archive/old/2026; mkdir photos")
	p.changeAt(1, "second")
	if now := p.sh(p.second, "stat -c %i copies/*/data/*/old/2026/aa data.new/*/old/2026/aa"); now != inodes || used() > before+1<<20 {
		t.Errorf("the files were written again, and %d bytes became %d", before, used())
	}
	p.setRoom(1 << 40)
	if got := p.activate(1, "cat photos/* | wc -l; ls"); got != "900000\nf\nonly-first\nphotos" {
		t.Errorf("the copy from before has %q", got)
	}
}
