package replica

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

const pageBytes = 4096

func zeroPage(path string, page int) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(make([]byte, pageBytes), int64(page)*pageBytes)
	return errors.Join(err, f.Close())
}

// zeroValue returns a standby, and then zeros the page with the end of a large value on its master. SQLite does not notice.
func zeroValue(t *testing.T, prefix string) (*host, *Follower) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Put("/registry/large", prefix+strings.Repeat("x", 10_000)+"the end")
	w.Put("/registry/a", "1")
	h := newHost(t, w, "home")
	f := NewFollower(config(t, getter(address(h))))
	run(t, f.Run)
	await(t, f, "the head", fresh(w))
	w.Exec("PRAGMA wal_checkpoint(TRUNCATE)")
	data, err := os.ReadFile(w.Path)
	noError(t, err, zeroPage(w.Path, bytes.Index(data, []byte("the end"))/pageBytes))
	w.Put("/registry/a", "2") // readers drop their caches
	await(t, f, "the head", fresh(w))
	return h, f
}

func TestZeroedValueIsNotReplicated(t *testing.T) {
	h, _ := zeroValue(t, "k8s\x00")
	if err := Kine(h.w.Path).FindDamage(t.Context(), false); !IsDamaged(err) {
		t.Errorf("the check finds %v", err)
	}
	f := NewFollower(config(t, getter(address(h))))
	run(t, f.Run)
	await(t, f, "the refusal", func(p Position) bool { return strings.Contains(p.Err, "/registry/large reads as zeros") })
	if f.Position().Complete || h.src.RecentDamage() == nil {
		t.Errorf("%+v; the master knows: %v", f.Position(), h.src.RecentDamage())
	}
}

// TestCompareBlamesTheMaster: in an unknown format only the replica shows that the zeros are damage.
func TestCompareBlamesTheMaster(t *testing.T) {
	_, f := zeroValue(t, "")
	if _, err := f.Compare(t.Context(), 10); !errors.Is(err, ErrMasterDamaged) || IsDamaged(err) {
		t.Error(err)
	}
}

// misleadingSectors garbles each sector of a datastore in turn. It lists those after which a read reports no damage,
// and yet names other rows than there were.
func misleadingSectors(t *testing.T) (misleading []int) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	for i := range 40 {
		w.Put(fmt.Sprint("/registry/cámara/", i), strings.Repeat("x", 25*i))
	}
	head := w.Head()
	noError(t, w.DB.Close())
	read := func() (survivors []revlog.Survivor, ids []int64) {
		r, err := Kine(w.Path).Open(t.Context())
		if err != nil {
			return nil, nil
		}
		defer r.Close()
		if list, _, err := r.Survivors(t.Context(), 0, head, 0, 100); err == nil {
			survivors = append([]revlog.Survivor{}, list...)
		}
		if b, err := r.Batch(t.Context(), 0); err == nil {
			for _, row := range b.Rows {
				ids = append(ids, row.ID)
			}
		}
		return survivors, ids
	}
	wantSurvivors, wantIDs := read()
	whole, err := os.ReadFile(w.Path)
	if err != nil || len(wantSurvivors) != int(head) || len(wantIDs) != int(head) {
		t.Fatal(wantSurvivors, wantIDs, err)
	}
	noise := rand.NewChaCha8([32]byte{})
	for sector := range len(whole) / 512 {
		data := bytes.Clone(whole)
		_, _ = noise.Read(data[sector*512:][:512])
		noError(t, os.WriteFile(w.Path, data, 0o600))
		if survivors, ids := read(); survivors != nil && !slices.Equal(survivors, wantSurvivors) || ids != nil && !slices.Equal(ids, wantIDs) {
			misleading = append(misleading, sector)
		}
	}
	return misleading
}

// TestGarbledSectors: a standby deletes the rows that its master does not list.
func TestGarbledSectors(t *testing.T) {
	if sectors := misleadingSectors(t); len(sectors) > 0 {
		t.Error(sectors)
	}
}

func TestZerosThatAreData(t *testing.T) {
	zeros := string(make([]byte, 2*pageBytes))
	noError(t, checkRowValues([]revlog.Row{
		{Name: "/registry/secrets/a", Value: []byte("k8s\x00" + zeros + "\x1a\x00\x22\x00")},
		{Name: "/registry/unknown", Value: []byte("\xd9\xd9\xf7" + zeros)},
		{Name: "/other", Value: []byte("k8s\x00" + zeros)},
	}))
}

func TestContinues(t *testing.T) {
	st := stream{sentUpTo: 5, forks: []revlog.Fork{{From: 6, Gap: 100}}}
	for ids, want := range map[[3]int64]bool{{6, 7, 8}: true, {6, 100, 101}: true, {7, 8, 9}: false, {6, 101, 102}: false, {100, 101, 102}: false} {
		if got := st.continuesWithoutGap([]revlog.Row{{ID: ids[0]}, {ID: ids[1]}, {ID: ids[2]}}); got != want {
			t.Errorf("%v: %v", ids, got)
		}
	}
}

// TestDamagedMirrorIsFetchedAgain: the agent goes on running.
func TestDamagedMirrorIsFetchedAgain(t *testing.T) {
	key := filepath.Join(t.TempDir(), "sa.key")
	noError(t, os.WriteFile(key, []byte("secret"), 0o600))
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := config(t, getter(address(newHost(t, w, "home", key))))
	cfg.Identity = []string{key}
	cfg.recheckEvery = time.Millisecond
	f := NewFollower(cfg)
	run(t, f.Run)
	await(t, f, "the identity", fresh(w))
	blobs, err := filepath.Glob(filepath.Join(f.MirrorDir(), "blobs", "*"))
	noError(t, err, zeroPage(blobs[0], 0))
	await(t, f, "the repair", func(p Position) bool {
		x, _ := files.ExportMirror(f.MirrorDir(), cfg.Identity)
		return p.Complete && string(x.Files[key]) == "secret"
	})
}
