package steps

import (
	"testing"

	"relevo.dev/relevo/test/scratch"
)

func (p *pair) unused() bool {
	var facts Facts
	ok(p.T, p.do(p.second, Look, Args{CheckUse: true}, &facts))
	return facts.Unused
}

func TestDiskTellsOfUse(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.change("echo 1 >count; touch -d 2020-01-01 count")
	for script, want := range map[string]bool{
		"cat count":                     true,
		"chmod -R g+w .; mkdir subpath": true,
		"echo 2 >count":                 false,
		"touch new":                     false,
		"rm count":                      false,
		"mv count moved":                false,
		"echo {} >../activated.json":    false,
	} {
		p.activate(0, script)
		if p.unused() != want {
			t.Errorf("after %q, unused is not %v", script, want)
		}
	}
	p.activate(0, "true")
	p.second.Boot = "next"
	if p.unused() {
		t.Error("the times are trusted after a boot")
	}
}

// After a move the only copy is the data on the former host, whose checksum is about other inodes.
func TestDigestOfDataThatHasJustMoved(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	copied := p.change("echo 1 >count")
	for script, unchanged := range map[string]bool{"cat count": true, "chmod 600 count": false, "mkdir new": false} {
		p.activate(0, script)
		var aside string
		ok(t, p.do(p.second, Retire, Args{}, &aside))
		if err := p.do(p.second, Digest, Args{Copy: &copied, Aside: aside}, nil); (err == nil) != unchanged {
			t.Errorf("after %q: %v", script, err)
		}
		if p.do(p.second, Digest, Args{Copy: &Copy{Sum: "later"}, Aside: aside}, nil) == nil {
			t.Errorf("after %q it passes for another copy", script)
		}
	}
}
