package mirror

import (
	"os"
	"testing"

	"relevo.dev/relevo/test/scratch"
)

// witness is a Tracker that has seen a write to each file.
type witness struct {
	untracked
	token uint64
}

func (w *witness) Begin(token uint64) { w.token = token }
func (*witness) Written(string) bool  { return true }

func TestTracedWriteOutweighsOldTimes(t *testing.T) {
	p := newPair(t, scratch.InMemory(t))
	ok(t, os.WriteFile(p.source+"/db", []byte("new"), 0o600))
	_, err := p.transfer(t.Context(), nil)
	ok(t, err)
	ok(t, os.WriteFile(p.Dir+"/db", []byte("old"), 0o600))
	p.tracker = new(witness)
	_, err = p.transfer(t.Context(), nil)
	if got, _ := os.ReadFile(p.Dir + "/db"); err != nil || string(got) != "new" {
		t.Errorf("the mirror has %q: %v", got, err)
	}
}

func TestTokenEndsWithTheMount(t *testing.T) {
	p := newPair(t, scratch.InMemory(t))
	tracker := new(witness)
	p.tracker = tracker
	var last Sent
	for i, mountID := range []string{"first", "first", "second"} {
		p.mountID = mountID
		sent, err := p.transfer(t.Context(), nil)
		if err != nil || (tracker.token == last.Token) != (mountID == "first") {
			t.Errorf("transfer %d begins with the token %d after %d: %v", i, tracker.token, last.Token, err)
		}
		last = sent
	}
}
