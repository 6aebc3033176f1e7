package notify

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
)

func TestBook(t *testing.T) {
	a := book{{ID: "00000a", Number: 1, URL: "ntfy://pi/t"}, {ID: "00000b", Number: 2, URL: "http://pi/removed"}}
	b := book{{ID: "00000c", Number: 4, URL: "ntfys://PI/t"}, {ID: "00000b", Number: 3}, {ID: "00000d", Number: 5, URL: "future://x"}}
	merged := a.merge(b)
	if !slices.Equal(merged, b.merge(a).merge(a)) || len(merged) != 4 {
		t.Errorf("merged: %v", merged)
	}
	if r := merged.recipients(); len(r) != 1 || r[0].id != "00000a" || !slices.Equal(r[0].duplicates, []string{"00000c"}) {
		t.Errorf("recipients: %v", r)
	}
	if !slices.Contains(archive.Books, "relevo/"+bookFile) {
		t.Error("backups lack the targets")
	}
}

func TestFile(t *testing.T) {
	f := &file{path: filepath.Join(t.TempDir(), bookFile), cluster: "ours"}
	if err := f.save(func() fileContent { return fileContent{Book: book{{ID: "00000a", URL: "http://pi/x"}}} }); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(f.path); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	for id, want := range map[string]int{"ours": 1, "another": 0} {
		if s, err := (&file{path: f.path, cluster: id}).load(); err != nil || len(s.Book) != want {
			t.Errorf("in the cluster %s: %v, %v", id, s, err)
		}
	}
}

func FuzzSync(f *testing.F) {
	f.Add("ubs.0a.0b", `{"book":[{"id":"00000a","url":"ntfy://pi/t"}],"ledger":{"version":{"b":1},"isolated":true,"open":[{"key":"host/x"}],"queue":[{"targets":["a"]}]}}`)
	f.Fuzz(func(t *testing.T, tag, text string) {
		if p := parseMember(gossip.Member{Tags: map[string]string{cluster.TagNotify: tag}}, false); p.Eligible || p.hooks {
			t.Errorf("a guest takes part with the tag %q", tag)
		}
		var resp syncResponse
		if json.Unmarshal([]byte(text), &resp) != nil || resp.Ledger == nil {
			return
		}
		var s state
		s.addRecords(resp.Book)
		if s.addRecords(s.book) || len(s.recipients) > 2*maxTargets {
			t.Errorf("the book is unstable or too long: %v", s.book)
		}
		var w alert.Watcher
		l := w.Merge("a", alert.Ledger{Version: alert.Version{"a": 1}}, *resp.Ledger)
		l, _ = w.Observe(l, alert.Observation{}, nil)
		w.Observe(l, alert.Observation{Now: alert.StartupTime}, []string{"a"})
	})
}
