package hosts

import (
	"io"
	"strings"
	"testing"
	"testing/fstest"
)

func TestKeyCoversCode(t *testing.T) {
	const source = `package p
//go:embed fill.sh
var script string
const size = 10
type archive struct{}
type other struct{}
// fill has a comment.
func fill() { helper(script, "own", foreign.unused) }
func helper(...string) { new(archive).write(size) }
func (*archive) write(int) { print("method") }
func (other) write(int) { print("namesake") }
func unused() { print("unrelated") }
`
	key := func(edit *strings.Replacer) string {
		all, err := readDeclarations(fstest.MapFS{"p.go": {Data: []byte(edit.Replace(source))}, "fill.sh": {Data: []byte(edit.Replace("echo"))}})
		if err != nil {
			t.Fatal(err)
		}
		return digest(reachableCode(all, "fill"))
	}
	before := key(strings.NewReplacer())
	for word, want := range map[string]bool{"own": true, "10": true, "method": true, "echo": true, "comment": false, "namesake": false, "unrelated": false} {
		if changed := key(strings.NewReplacer(word, word+"1")) != before; changed != want {
			t.Errorf("an edit of %q changes the key: %v, want %v", word, changed, want)
		}
	}
}

func cachedElsewhere(t *testing.T, fill func(string) error) (string, error) {
	return Cached(t.Context(), io.Discard, "entry", fill)
}

func TestCachedByCaller(t *testing.T) {
	t.Setenv(cacheEnv, t.TempDir())
	fills := 0
	fill := func(string) error { fills++; return nil }
	for range 2 {
		if _, err := Cached(t.Context(), io.Discard, "entry", fill); err != nil {
			t.Fatal(err)
		}
		if _, err := cachedElsewhere(t, fill); err != nil {
			t.Fatal(err)
		}
	}
	if fills != 2 {
		t.Errorf("two functions made an entry of one name %d times, want once each", fills)
	}
}
