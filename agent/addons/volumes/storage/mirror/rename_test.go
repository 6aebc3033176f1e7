package mirror

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"relevo.dev/relevo/test/scratch"
)

// All random tests have their renames repeated in the mirror.
func init() { minLandmarkSize = 0 }

// A duplicate that gets only what the undo log names stays equal to the mirror.
func TestLoggedChanges(t *testing.T) {
	for seed := range scratch.Seeds(12) {
		dir := scratch.InMemory(t)
		r := rand.New(rand.NewPCG(seed, 2))
		p := newPair(t, dir)
		duplicate := &pair{source: p.Dir, Dir: dir + "/duplicate"}
		ok(t, os.Mkdir(duplicate.Dir, 0o700))
		transfer := func() error {
			scramble(r, p.source)
			_, err := p.transfer(t.Context(), nil)
			return err
		}
		for n := range 6 {
			p.Undo = fmt.Sprint(dir, "/undo", n)
			ok(t, cutAfter(r.IntN(40), transfer))
			ok(t, transfer())
			duplicate.tracker = LoggedChanges(p.Undo)
			_, err := duplicate.transfer(t.Context(), nil)
			if got, want := describe(t, duplicate.Dir), describe(t, p.source); err != nil || got != want || duplicate.tracker == nil {
				t.Fatalf("seed %d, transfer %d: %v%s\nwant:%s", seed, n, err, got, want)
			}
		}
		os.RemoveAll(dir)
	}
}

func FuzzReceipt(f *testing.F) {
	f.Add(receipt{stamps: []uint64{1}, token: 3, landmarks: []landmark{{kind: kindDir, path: "a", inode: 5}}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if once := decodeReceipt(b).encode(); !bytes.Equal(decodeReceipt(once).encode(), once) {
			t.Errorf("%x does not survive being saved", once)
		}
	})
}

func FuzzVerify(f *testing.F) {
	f.Add(byte(kindAsk), "a", int64(0))
	f.Fuzz(func(t *testing.T, k byte, path string, offset int64) {
		dir := scratch.InMemory(t)
		ok(t, os.WriteFile(dir+"/a", []byte("a"), 0o600))
		found, _ := Verify(t.Context(), struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(record{kind: kind(k), path: path, number: offset}.appendTo(nil)), io.Discard}, Target{Dir: dir}, dir)
		if found.Duplicate != "" {
			t.Errorf("%s differs from itself", found.Duplicate)
		}
	})
}
