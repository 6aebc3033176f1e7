package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// noSource has no open file.
type noSource struct{}

func (noSource) Pause() {}

func (noSource) Resume()         {}
func (noSource) SetDamaged(bool) {}

// newDataset makes the data of a k3s host that was never a server. Its copy has one object.
func newDataset(t *testing.T) *Dataset {
	t.Helper()
	dir := t.TempDir()
	d := &Dataset{DataDir: filepath.Join(dir, "k3s"), Path: filepath.Join(dir, "k3s/server/db/state.db"), Copy: filepath.Join(dir, "replica/state.db"), cluster: "home", source: noSource{},
		bootRecord: bootRecord{filepath.Join(dir, "running"), func() (string, error) { return "boot", nil }}, log: slog.New(slog.DiscardHandler)}
	if err := os.MkdirAll(filepath.Dir(d.Copy), 0o700); err != nil {
		t.Fatal(err)
	}
	w := kinetest.New(t, d.Copy, false)
	w.Put("/registry/ours", "ours")
	if err := w.DB.Close(); err != nil {
		t.Fatal(err)
	}
	c, err := kine.OpenCopy(t.Context(), d.Copy)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.SetNotes(t.Context(), revlog.Notes{Cluster: "home", Term: 1, Complete: true}); err != nil {
		t.Fatal(err)
	}
	if err := c.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestVerifyMakesFolders: a host that was never a server has an empty data directory. Verify makes the
// folders in it, but not the directory itself, which may be a disk that is not mounted.
func TestVerifyMakesFolders(t *testing.T) {
	d := newDataset(t)
	if err := d.Verify(t.Context()); err == nil || !strings.Contains(err.Error(), "data directory") {
		t.Fatalf("%v", err)
	}
	if err := os.Mkdir(d.DataDir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := d.Verify(t.Context()); err != nil {
		t.Fatal(err)
	}
	if fi, err := os.Stat(filepath.Dir(d.Path)); err != nil || fi.Mode().Perm() != 0o700 {
		t.Errorf("%v, %v", fi, err)
	}
}

// cutData loses power after a step, before that is noted.
type cutData struct {
	*Dataset
	after string
}

var errCut = errors.New("power cut")

func (d cutData) Install(ctx context.Context, term uint64) (string, error) {
	did, err := d.Dataset.Install(ctx, term)
	if err == nil && d.after == "install" {
		err = errCut
	}
	return did, err
}

func (d cutData) Bump(ctx context.Context, term, from uint64) error {
	if d.after == "note" {
		return errCut
	}
	err := d.Dataset.Bump(ctx, term, from)
	if err == nil && d.after == "bump" {
		err = errCut
	}
	return err
}

// fakePlane is a control plane that starts and works.
type fakePlane struct{}

func (fakePlane) Start(context.Context) error { return nil }

func (fakePlane) Stop(context.Context) error { return nil }

func (fakePlane) Kill(context.Context) error { return nil }

func (fakePlane) AnyActive(context.Context) (bool, error) { return false, nil }

func (fakePlane) EnterStandby(context.Context) error { return nil }

func (fakePlane) LeaveStandby(context.Context) error { return nil }

func (fakePlane) WaitReady(context.Context) error { return nil }

func (fakePlane) Canary(context.Context, uint64) error { return nil }

// TestPromotionGoesOnAfterCut: a promotion that was cut off after the copy was moved goes on, in the same
// term or in a later one, since no other host has that data. Meanwhile the follower has made a new, empty
// copy.
func TestPromotionGoesOnAfterCut(t *testing.T) {
	for _, after := range []string{"install", "note", "bump"} {
		for _, next := range []uint64{2, 3} {
			for _, own := range []bool{true, false} { // chosen by the arbiter, or forced by a person
				t.Run(fmt.Sprintf("%s/%d/%v", after, next, own), func(t *testing.T) {
					d, ctx := newDataset(t), t.Context()
					if err := os.Mkdir(d.DataDir, 0o755); err != nil {
						t.Fatal(err)
					}
					boot := func(data takeover.Data) *takeover.Takeover {
						j, err := takeover.OpenJournal(filepath.Join(filepath.Dir(d.Copy), "journal"), slog.New(slog.DiscardHandler))
						if err != nil {
							t.Fatal(err)
						}
						return takeover.New(takeover.Config{ControlPlane: fakePlane{}, Data: data, API: fakePlane{}, StartTimeout: time.Minute, Journal: j, Log: slog.New(slog.DiscardHandler)})
					}
					if _, err := boot(cutData{d, after}).Promote(ctx, 2, false); !errors.Is(err, errCut) {
						t.Fatal(err)
					}
					c, err := kine.OpenCopy(ctx, d.Copy)
					if err == nil {
						err = c.Close(ctx)
					}
					if err != nil {
						t.Fatal(err)
					}
					tk := boot(d)
					if _, err := tk.Promote(ctx, next, own); err != nil {
						t.Fatal(err)
					}
					if got := kinetest.Dump(t, d.Path); !strings.Contains(got, "/registry/ours") || !strings.Contains(got, "gap-") {
						t.Errorf("served is\n%s", got)
					}
					if term := tk.Journal.LoadOwnTerm(); term != next {
						t.Errorf("the datastore counts as that of term %d", term)
					}
				})
			}
		}
	}
}

// TestOtherClustersDatabase: another cluster's database at the control plane's path is put aside, and the
// copy is served.
func TestOtherClustersDatabase(t *testing.T) {
	d, ctx := newDataset(t), t.Context()
	if err := os.MkdirAll(filepath.Dir(d.Path), 0o700); err != nil {
		t.Fatal(err)
	}
	other := kinetest.New(t, d.Path, false)
	other.Put("/registry/theirs", "theirs")
	if err := other.DB.Close(); err != nil {
		t.Fatal(err)
	}
	for _, step := range []func() error{
		func() error { return d.Verify(ctx) }, func() error { return d.SetAside(ctx, 2) },
		func() error { _, err := d.Install(ctx, 2); return err }, func() error { return d.Bump(ctx, 2, 1) },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	if got := kinetest.Dump(t, d.Path); !strings.Contains(got, "/registry/ours") || strings.Contains(got, "/registry/theirs") {
		t.Errorf("served is\n%s", got)
	}
	kept, err := kine.Asides(d.Path)
	if err != nil || len(kept) != 1 || !strings.Contains(kinetest.Dump(t, kept[0]), "/registry/theirs") {
		t.Errorf("kept is %q, %v", kept, err)
	}
}

// TestTryWrite: the write goes to the disk with the datastore, and leaves nothing on it.
func TestTryWrite(t *testing.T) {
	d := newDataset(t)
	if err := d.TryWrite(t.Context()); err == nil {
		t.Error("the folder of the datastore is missing, and takes a write")
	}
	if err := os.MkdirAll(filepath.Dir(d.Path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := d.TryWrite(t.Context()); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(filepath.Dir(d.Path)); err != nil || len(left) != 0 {
		t.Errorf("%v is left, %v", left, err)
	}
}

// TestDescribeAside: the history tells people where a file is now.
func TestDescribeAside(t *testing.T) {
	for _, tt := range []struct {
		done files.Installed
		want string
	}{
		{files.Installed{Written: 3}, ""},
		{files.Installed{Aside: []string{"/s/a.yaml"}}, "put aside, since the master did not have it any more: /s/a.yaml, now in /kept"},
		{files.Installed{Aside: []string{"/s/a.yaml", "/s/b", "/s/c"}, AsideErr: errCut},
			"put aside, since the master did not have it any more: /s/a.yaml and 2 more, now in /kept; what the master did not have any more could not be put aside: power cut"},
	} {
		if got := describeAside(tt.done, "/kept"); got != tt.want {
			t.Errorf("%q, want %q", got, tt.want)
		}
	}
}

// TestRebuildCanWait: only a takeover goes without kine's VACUUM, and only while at least half of the file is in use.
func TestRebuildCanWait(t *testing.T) {
	d := newDataset(t)
	d.Path = filepath.Join(t.TempDir(), "state.db")
	w := kinetest.New(t, d.Path, false)
	for i := range 10 {
		w.Put(fmt.Sprint("/registry/", i), strings.Repeat("x", 100_000))
	}
	if d.canSkipVacuum(t.Context()) {
		t.Error("an ordinary start goes without it")
	}
	d.jumped.Store(true)
	w.Exec(`DELETE FROM kine WHERE name BETWEEN '/registry/0' AND '/registry/3'`)
	if !d.canSkipVacuum(t.Context()) {
		t.Error("a takeover waits for it with 40% free")
	}
	w.Exec(`DELETE FROM kine WHERE name BETWEEN '/registry/4' AND '/registry/5'`)
	if d.canSkipVacuum(t.Context()) {
		t.Error("a takeover goes without it with 60% free")
	}
	d.Path += ".missing"
	if d.canSkipVacuum(t.Context()) {
		t.Error("a takeover goes without it for a file that cannot be read")
	}
}
