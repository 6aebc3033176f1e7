package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/replica/verify"
	"relevo.dev/relevo/health/storage"
)

// fullDisk waits until the standby has everything of its master, the newest of it in memory
// only, and its disk is full. The function that it returns makes room again.
func fullDisk(t *testing.T, f *Follower, w *kinetest.Writer) (room func()) {
	t.Helper()
	await(t, f, "the head", fresh(w))
	ballast := filepath.Join(f.cfg.Dir, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 6<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	for range 20 {
		w.Put("/registry/late", strings.Repeat("x", 8<<10))
	}
	await(t, f, "the head", fresh(w))
	// The rows arrive before the heartbeat that says that these are all. Until that has come,
	// the copy is only as fresh as what is on disk.
	arrived := f.cfg.Clock()
	await(t, f, "the heartbeat", func(p Position) bool { return p.FreshAt > arrived })
	return func() {
		if err := os.Remove(ballast); err != nil {
			t.Fatal(err)
		}
	}
}

// TestUnwrittenIsNotFresh checks that rows that could not be written do not count. Otherwise
// the standby would be promoted without them.
func TestUnwrittenIsNotFresh(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := config(t, getter(address(newHost(t, w, "home"))))
	smallDisk(t, cfg.Dir)
	cfg.SyncEvery = time.Hour
	f := NewFollower(cfg)
	run(t, f.Run)
	room := fullDisk(t, f, w)
	before := f.Position()
	if before.Committed >= before.Revision {
		t.Fatalf("nothing waits in memory: %+v", before)
	}
	if err := f.runBetweenFrames(t.Context(), f.commit); err == nil {
		t.Fatal("a full disk took it")
	}
	await(t, f, "the loss to be told", func(p Position) bool { return strings.Contains(p.Unwritten, "full") })
	for range 5 { // also while it is received again and again
		p := f.Position()
		if p.FreshAt >= before.FreshAt || p.Err == "" || p.Committed != before.Committed || p.Confirmed != 0 {
			t.Fatalf("%+v,\nbefore %+v", p, before)
		}
		if err := f.Wait(t.Context(), func(q Position) bool { return q != p }); err != nil {
			t.Fatal(err)
		}
	}
	room()
	await(t, f, "all of it on disk", func(p Position) bool { return p.Unwritten == "" && fresh(w)(p) && p.Committed == w.Head() })
	if f.Position().Run == before.Run {
		t.Error("confirmed rows were lost, and the run is the same")
	}
}

// TestUnwrittenAtTheEnd checks the same for rows that are written when the follower ends, which
// is when a promotion begins.
func TestUnwrittenAtTheEnd(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := config(t, getter(address(newHost(t, w, "home"))))
	smallDisk(t, cfg.Dir)
	cfg.SyncEvery = time.Hour
	f := NewFollower(cfg)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	fullDisk(t, f, w)
	cancel()
	if err := <-done; err == nil || !strings.Contains(err.Error(), "full") {
		t.Errorf("it ended with %v", err)
	}
	if p := f.Position(); p.Unwritten == "" || p.Revision >= w.Head() {
		t.Errorf("%+v", p)
	}
}

// script is a master that sends these streams, one per request, and then fails with errBreak.
func script(streams ...[]frame) verify.Getter {
	return func(_ context.Context, uri string) (*http.Response, error) {
		if !strings.HasPrefix(uri, pathRows) {
			return nil, errors.New("not now")
		}
		if len(streams) == 0 {
			return nil, errBreak
		}
		var b []byte
		for _, fr := range streams[0] {
			fr.term = max(1, fr.term)
			b = appendFrame(b, &fr)
		}
		streams = streams[1:]
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(b))}, nil
	}
}

// TestTermOfACopyIsThatOfItsRows checks that the header of a new master does not change the
// copy's term. The revisions of a promotion jump by a gap for each term since the copy's own,
// so that no two masters use the same ones. The master of term 2 has jumped already; if its
// term counted as the copy's, the next promotion would jump one gap too few.
func TestTermOfACopyIsThatOfItsRows(t *testing.T) {
	h := header{version: streamVersion, cluster: "home", schema: revlog.Schema{NameType: "TEXT"}, head: 1}
	cfg := config(t, script([]frame{
		{kind: kindHeader, header: h},
		{kind: kindRows, rows: []revlog.Row{{ID: 1, Name: revlog.CompactKey, PrevRevision: n(0)}}},
		{kind: kindHeartbeat, head: 1},
		{kind: kindError, err: "the end"},
	}, []frame{
		{kind: kindHeader, term: 2, header: h},
		{kind: kindError, term: 2, err: "the end"},
	}))
	f := NewFollower(cfg)
	stop := run(t, f.Run)
	await(t, f, "the end of both", func(p Position) bool { return p.Complete && strings.Contains(p.Err, errBreak.Error()) })
	stop()
	info, err := kine.Verify(t.Context(), f.CopyPath(), true)
	if err != nil || info.Notes.Term != 1 {
		t.Fatalf("%+v, %v", info.Notes, err)
	}
}

// TestBreakInACompactedStretch breaks the stream in a stretch that the master has compacted.
// The rows of the stretch are of no use before its end, but those before it must be kept.
func TestBreakInACompactedStretch(t *testing.T) {
	row := func(id int64) revlog.Row {
		return revlog.Row{ID: id, Name: fmt.Sprint("/registry/", id), Created: n(1)}
	}
	cfg := config(t, script([]frame{
		{kind: kindHeader, header: header{version: streamVersion, cluster: "home", schema: revlog.Schema{NameType: "TEXT"}, head: 1}},
		{kind: kindRows, rows: []revlog.Row{row(1)}},
		{kind: kindHeartbeat, head: 1}, // the first copy is complete
		{kind: kindRows, rows: []revlog.Row{row(2)}},
		{kind: kindHeartbeat, head: 2},
		{kind: kindRows, compact: 8, rows: []revlog.Row{row(9)}},
		{kind: kindError, err: "the end"},
	}))
	cfg.SyncEvery = time.Hour
	f := NewFollower(cfg)
	run(t, f.Run)
	await(t, f, "the break", func(p Position) bool { return p.Complete && strings.Contains(p.Err, errBreak.Error()) })
	if p := f.Position(); p.Committed != 2 {
		t.Fatalf("%+v", p)
	}
}

// TestBumpWithoutRoomToTidyUp checks that a promotion whose revisions have jumped does not fail
// because there is no room to prune old rows: this datastore may be the only one.
func TestBumpWithoutRoomToTidyUp(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "small")
	smallDisk(t, dir)
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	path := filepath.Join(dir, "state.db")
	for i := range 2000 {
		w.Put(fmt.Sprint("/registry/configmaps/default/", i%1000), strings.Repeat("x", 1000))
	}
	w.DB.Close()
	copyDB(t, w.Path, path)
	room, _, err := storage.Space(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, room-300<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	b, err := kine.Bump(t.Context(), path, 2, kine.Gap)
	if err != nil {
		t.Fatal(err)
	}
	info, err := kine.Verify(t.Context(), path, true)
	if err != nil || info.MaxID != b.To || info.Compact != b.To-1 || info.Notes.Bumped != 2 {
		t.Fatalf("%+v, %v", info, err)
	}
}

// TestRoomOfACopyThatWasCutOff checks that an unfinished copy from before a power cut counts as
// room: the next copy overwrites it.
func TestRoomOfACopyThatWasCutOff(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "small")
	smallDisk(t, dir)
	if err := unix.Mount("small", dir, "tmpfs", unix.MS_REMOUNT, "size=40m"); err != nil {
		t.Fatal(err)
	}
	from, to := filepath.Join(t.TempDir(), "state.db"), filepath.Join(dir, "state.db")
	for path, size := range map[string]int{from: 4 << 20, to + ".relevo-new": 3 << 20, filepath.Join(dir, "other"): 2 << 20} {
		if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := kine.CheckSpace(from, to); err != nil {
		t.Error(err)
	}
	if err := os.Rename(to+".relevo-new", filepath.Join(dir, "more")); err != nil {
		t.Fatal(err)
	}
	if err := kine.CheckSpace(from, to); err == nil {
		t.Error("a full disk has room")
	}
}
