package membership

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// TestRemovalOf: a roster that does not know the new key of a host that joined again does not apply to
// that host.
func TestRemovalOf(t *testing.T) {
	first, second, new := []byte("first"), []byte("second"), []byte("new")
	r := cluster.Roster{Removed: []quorum.Removed{{Node: "n2", Key: first, By: "ann"}, {Node: "n3"}, {Node: "n2", Key: second, By: "bob"}}}
	for _, x := range []struct {
		node string
		key  []byte
		by   string
		ok   bool
	}{{"n2", first, "ann", true}, {"n2", second, "bob", true}, {"n2", new, "", false}, {"n3", new, "", true}, {"n4", new, "", false}} {
		if got, ok := removalOf(r, x.node, x.key); ok != x.ok || got.By != x.by {
			t.Errorf("%s on the %s key: %+v, %v", x.node, x.key, got, ok)
		}
	}
	r.Members = []quorum.Enrolled{{Node: "n3", Key: new}}
	if got, ok := removalOf(r, "n3", new); ok {
		t.Errorf("a member counts as removed: %+v", got)
	}
}

// FuzzRemoval: a statement about another host, or about a former key of this host, does not count.
func FuzzRemoval(f *testing.F) {
	key := make([]byte, 32)
	b, err := json.Marshal(Removal{Node: "n2", Key: key, By: "ann@n1", Why: "sold", At: time.Unix(1, 0).UTC(), Term: 7})
	if err != nil {
		f.Fatal(err)
	}
	for _, s := range []string{string(b), `{"node":"n3"}`, `{"node":"n2","key":"AAAA"}`, `{}`, `null`, `[`, `{"node":"n2","key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=","by":"\u001b[2J"}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		x, err := parseRemoval(b, "n2", key)
		if err == nil && (x.Node != "n2" || !bytes.Equal(x.Key, key) || strings.ContainsAny(x.Text("home"), "\x1b\n")) {
			t.Errorf("%q was accepted as %+v", b, x)
		}
	})
}
