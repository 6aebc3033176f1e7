package status

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/timeline"
)

// FuzzSeen checks that the timeline of one member hides neither what the others saw of a change, nor
// when the first of them knew.
func FuzzSeen(f *testing.F) {
	f.Add([]byte(`{"lines":[{"ago_seconds":1e9,"term":3,"text":"x"},{"ago_seconds":-1,"term":18446744073709551615,"text":"\u001b[2J"}]}`), false)
	for _, chosen := range []bool{false, true} {
		f.Add([]byte(`{"lines":[`+strings.Repeat(`{"ago_seconds":0,"term":3,"text":""},`, 60)+`{"term":1}]}`), chosen)
	}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	informed := func(node string) bool { return node != "m4" }
	f.Fuzz(func(t *testing.T, b []byte, chosen bool) {
		var r timeline.Reply
		if json.Unmarshal(b, &r) != nil {
			return
		}
		honest := slices.Concat(
			timeline.SeenBy("n1", now, timeline.Reply{Lines: []timeline.Line{{Ago: 100, Term: 2, Text: "lease not renewed"}, {Ago: 90, Term: 3, Text: "is the master"}}}),
			timeline.SeenBy("v3", now, timeline.Reply{Lines: []timeline.Line{{Ago: 99, Term: 2, Text: "waits"}, {Ago: 95, Term: 3, Text: "gave the term away"}}}))
		all := slices.Concat(honest, timeline.SeenBy("m4", now, r))
		timeline.Sort(honest)
		timeline.Sort(all)
		want, knew := excerpt(honest, 3, chosen, informed)
		lines, at := excerpt(all, 3, chosen, informed)
		if !at.Equal(knew) {
			t.Errorf("known since %v, want %v", at, knew)
		}
		if got := slices.DeleteFunc(slices.Clone(lines), func(s api.Sight) bool { return s.Node == "m4" }); !slices.Equal(got, want) {
			t.Errorf("%+v became %+v", want, got)
		}
		if _, err := json.Marshal(lines); err != nil {
			t.Error(err)
		}
	})
}
