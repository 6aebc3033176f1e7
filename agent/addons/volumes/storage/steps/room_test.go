package steps

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/test/scratch"
)

func TestRoomStaysAboveTheKubeletsThreshold(t *testing.T) {
	const gb = 1 << 30
	for _, c := range []struct {
		eviction     string
		k3s, watched bool
		floor        int64 // in MB
	}{
		{"", true, true, 3276 + 1024},
		{"", false, true, 9830 + 1024},
		{"10% 20Gi", true, true, 20480 + 1024},
		{"7.5%", false, true, 4915 + 1024},
		{"100%", false, true, 2048},
		{"15%", false, false, 2048},
	} {
		p := newPair(t, scratch.InMemory)
		p.second.Root = scratch.InMemory(t) + Root
		ok(t, os.MkdirAll(p.second.Root, 0o700))
		if c.k3s {
			ok(t, os.MkdirAll(p.second.pathPrefix()+k3sAgentDir, 0o700))
		}
		p.second.Space = func(string) (Space, error) { return Space{Free: 64 * gb, Total: 64 * gb, Watched: c.watched}, nil }
		var f Facts
		ok(t, p.do(p.second, Look, Args{Eviction: strings.Fields(c.eviction)}, nil))
		if ok(t, p.do(p.second, Look, Args{}, &f)); (64*gb-f.Room)>>20 != c.floor {
			t.Errorf("%+v: %d MB stay free", c, (64*gb-f.Room)>>20)
		}
	}
}

// TestLargeAndLate also runs as a 32-bit program.
func TestLargeAndLate(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	const list = `stat -c '%s %Y' image link; tail -c 4 image; dd if=image bs=1 skip=3G count=3 status=none`
	before := bytesRead(t)
	p.change(`truncate -s 32G image; echo one >>image; printf abc | dd of=image bs=1 seek=3G conv=notrunc status=none; ln -s image link; touch -hd 2040-01-01 image link`)
	first := p.sh(p.on, "cd data; "+list)
	p.change(`echo two >>image; fallocate -p -o 3G -l 1M image; touch -d 2041-01-01 image`)
	for number, want := range []string{p.sh(p.on, "cd data; "+list), first} {
		if got := p.activate(number, list); got != want {
			t.Errorf("generation %d has %q, want %q", number, got, want)
		}
	}
	if read := bytesRead(t) - before; read > 1<<30 {
		t.Errorf("%d MB were read: holes, too", read>>20)
	}
}

func bytesRead(t *testing.T) (n int64) {
	text, err := os.ReadFile("/proc/self/io")
	ok(t, err)
	_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	ok(t, err)
	return n
}
