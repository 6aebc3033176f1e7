package blocktrace

import (
	"os"
	"reflect"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// The tests with a real kernel are in package steps.

func TestParseEvent(t *testing.T) {
	for line, want := range map[string]bool{
		"block_rq_complete: 179,0 WS () 8589934592 + 8 [0]":       true,
		"block_rq_complete: 179,0 W () 8589934592 + 8 be,0,4 [0]": true,
		"block_rq_complete: 179,0 W () -1 + 8 [0]":                false,
		"CPU:0 [LOST 12 EVENTS]":                                  false,
	} {
		if got, ok := parseEvent(line); ok != want || (ok && got != mirror.Span{Start: 1 << 42, End: 1<<42 + 4096}) {
			t.Errorf("%s: %v, %v", line, got, ok)
		}
	}
}

func TestManyWritesStaySmallAndComplete(t *testing.T) {
	path := t.TempDir() + "/a.writes"
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var all mirror.Spans
	for i := range int64(6 * maxSpans) {
		all = append(all, mirror.Span{Start: i * i << 9, End: i*i<<9 + 256})
		if len(all)%maxSpans == 0 && appendWrites(path, all[len(all)-maxSpans:]) != nil {
			t.Fatal("the writes were not appended")
		}
	}
	got, err := readWrites(path)
	if info, _ := os.Stat(path); err != nil || info.Size() > maxWritesFile || !reflect.DeepEqual(got.With(all...), got) {
		t.Errorf("%d bytes with %d spans are too many, or lack a write: %v", info.Size(), len(got), err)
	}
}

func FuzzDecode(f *testing.F) {
	span := mirror.Span{Start: 4096, End: 8192}
	f.Add(encodeBaselines([]baseline{{1 << 63, map[string]file{"caf\xe9": {9000, layout{{span, 1 << 40}}, mirror.Spans{span}}}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		parseEvent(string(b))
		if all := decodeBaselines(b); !reflect.DeepEqual(decodeBaselines(encodeBaselines(all)), all) {
			t.Errorf("%+v does not survive being saved", all)
		}
	})
}

func TestCommandToTheDriveIsNoLoss(t *testing.T) {
	if write, ok := parseEvent("block_rq_complete: 8,0 N () 18446744073709551615 + 1 [0]"); !ok || write != (mirror.Span{}) {
		t.Errorf("it is read as %v, %v", write, ok)
	}
}
