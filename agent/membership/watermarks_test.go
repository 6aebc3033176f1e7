package membership

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
)

// TestForgotten: a store is too old only if another voter knows a newer promise.
func TestForgotten(t *testing.T) {
	at := func(term, index uint64) quorum.Watermark { return quorum.Watermark{Term: term, Index: index} }
	for name, tt := range map[string]struct {
		stored quorum.Watermark
		answer WatermarkReply
		want   bool
	}{
		"it has grown since":      {at(4, 30), WatermarkReply{Known: at(4, 20), Voter: true}, false},
		"an older term":           {at(3, 30), WatermarkReply{Known: at(4, 20), Voter: true}, true},
		"fewer entries":           {at(4, 10), WatermarkReply{Known: at(4, 20), Voter: true}, true},
		"it has no vote any more": {at(4, 10), WatermarkReply{Known: at(4, 20)}, false},
		"it got a vote a moment ago, and no entry yet": {at(0, 0), WatermarkReply{Own: at(2, 9), Voter: true}, false},
		"it has heard nothing":                         {at(4, 10), WatermarkReply{}, false},
	} {
		if got, _ := forgotten(tt.stored, false, []WatermarkReply{tt.answer}); got != tt.want {
			t.Errorf("%s: %v", name, got)
		}
	}
	for name, tt := range map[string]struct {
		answer WatermarkReply
		want   bool
	}{
		"the other follows":            {WatermarkReply{Known: at(4, 10), Own: at(4, 10), Voter: true}, false},
		"it has no vote any more":      {WatermarkReply{Known: at(4, 20)}, true},
		"the other has agreed on more": {WatermarkReply{Own: at(4, 11)}, true},
		"the other stood for election": {WatermarkReply{Own: at(9, 10)}, false},
	} {
		if got, _ := forgotten(at(4, 10), true, []WatermarkReply{tt.answer}); got != tt.want {
			t.Errorf("the only voter, %s: %v", name, got)
		}
	}
	if _, known := forgotten(at(1, 1), false, []WatermarkReply{{Known: at(4, 20), Own: at(3, 25)}, {Known: at(5, 2)}}); known != at(5, 25) {
		t.Errorf("it has to reach %+v", known)
	}
}

// TestPromisesWrittenLater: a disk that takes no write for a while gets the promises afterwards.
func TestPromisesWrittenLater(t *testing.T) {
	dir := t.TempDir()
	id, err := peer.Init(filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key"), "home", "n1")
	if err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(dir, "data") // is not there: no write works
	m := &Manager{cluster: &cluster.Directory{Identity: id, Config: &config.Config{DataDir: data}, Log: slog.New(slog.DiscardHandler)}}
	m.watermarks.by, m.watermarks.changed = map[string]quorum.Watermark{"n2": {Term: 4, Index: 20}}, true
	m.writeWatermarks(true)
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	m.writeWatermarks(true)
	b, err := os.ReadFile(filepath.Join(data, watermarksFile))
	if err != nil || !strings.Contains(string(b), `"n2":{"term":4,"index":20}`) {
		t.Errorf("%s, %v", b, err)
	}
}
