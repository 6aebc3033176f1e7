package job

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// testHost writes scheduled backups with the data of git, and keeps those of the last 48 hours: two.
type testHost struct {
	Write
	*fakeAgent
	t *testing.T
}

func newHost(t *testing.T, dir, clusterID, owner string) *testHost {
	a := &fakeAgent{list: api.Backups{ClusterID: clusterID, Owner: owner}, now: time.Now().Truncate(24 * time.Hour)}
	h := &testHost{a.writer(t, running("git")), a, t}
	h.Folder = dir
	h.Scheduled = true
	h.Config.Backup = config.Backup{Every: 24 * time.Hour, Applications: true}
	return h
}

func (h *testHost) encrypt() {
	//lint:ignore SA1019 Most backups have a classic key.
	key, _ := age.GenerateX25519Identity()
	h.Config.Backup.Recipients = []string{key.Recipient().String()}
}

func (h *testHost) nights(n int) (files []string) {
	h.t.Helper()
	for range n {
		b, err := h.Run(h.t.Context())
		must(h.t, err)
		files = append(files, b.File)
		h.list.Backups = append([]api.Backup{b.Backup}, h.list.Backups...)
		h.now = h.now.Add(24 * time.Hour)
	}
	return files
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// left checks what exists of each backup: x = both files, b = the backup alone, d = its data alone, - = nothing.
func left(t *testing.T, files []string, want string) {
	t.Helper()
	got := ""
	for _, file := range files {
		state := 0
		for i, path := range []string{file, folder.DataFile(file, "git")} {
			if _, err := os.Stat(path); err == nil {
				state += 1 << i
			}
		}
		got += string("-bdx"[state])
	}
	if got != want {
		t.Errorf("left is %s, want %s", got, want)
	}
}

func flipByte(t *testing.T, path string) {
	data, err := os.ReadFile(path)
	must(t, err)
	data[len(data)/2]++
	must(t, os.WriteFile(path, data, 0o600))
}

// TestSharedDirectory: all are called home, and write in the same second of each night.
func TestSharedDirectory(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		dir := t.TempDir()
		first, other, clone := newHost(t, dir, "1", "a"), newHost(t, dir, "2", "b"), newHost(t, dir, "1", "c")
		if encrypted {
			first.encrypt()
			other.encrypt()
		}
		first.Config.Backup.Keep.Days = 7
		files := first.nights(4)
		clone.list.Backups = first.list.Backups
		others := other.nights(6)
		left(t, clone.nights(8), "------xx")
		left(t, others[4:], "xx")
		left(t, files, "xxxx")
	}
}

func TestBackupsWithoutIndex(t *testing.T) {
	h := newHost(t, t.TempDir(), "before it was founded again", "earlier")
	h.Config.Backup.Keep.Days = 7
	files := h.nights(1)
	h.list.ClusterID = "1"
	files = append(files, h.nights(2)...)
	h.list.Backups = h.list.Backups[1:] // another host wrote the third
	h.encrypt()
	files = append(files, h.nights(1)...)
	indexes, err := filepath.Glob(h.Folder + "/.*") // Older releases have written none.
	must(t, err)
	for _, index := range indexes {
		must(t, os.Remove(index))
	}
	h.list.Owner = "a"
	h.Config.Backup.Keep.Days = 0
	left(t, h.nights(3), "-xx")
	left(t, files, "x-xx")
}

func TestFilesThatPeopleTouched(t *testing.T) {
	h := newHost(t, t.TempDir(), "1", "a")
	h.Config.Backup.Keep.Days = 7
	h.Scheduled = false
	files := h.nights(1)
	h.Scheduled = true
	files = append(files, h.nights(4)...)
	must(t, os.Rename(files[1], files[1]+".keep"))
	flipByte(t, files[2])
	flipByte(t, folder.DataFile(files[3], "git"))
	h.Config.Backup.Keep.Days = 0
	h.nights(3)
	left(t, files, "xdxx-")
}

func TestDamagedIndex(t *testing.T) {
	h := newHost(t, t.TempDir(), "1", "a")
	h.encrypt()
	files := h.nights(2)
	must(t, os.Truncate(filepath.Join(h.Folder, ".relevo-a.json"), 100))
	left(t, append(files, h.nights(3)...), "xx-xx")
}

// TestPrune: a lower backup.keep makes room without a new backup, as planned, and not in favour of damaged ones.
func TestPrune(t *testing.T) {
	h := newHost(t, t.TempDir(), "1", "a")
	h.Config.Backup.Keep.Days = 7
	files := h.nights(5)
	h.Config.Backup.Keep.Days = 0
	flipByte(t, files[4])
	flipByte(t, folder.DataFile(files[3], "git"))
	plan, err := h.Prune(t.Context(), func(PrunePlan) (bool, error) { return false, nil })
	must(t, err)
	left(t, files, "xxxxx")
	for i, want := range []string{"keep: damaged or modified", "keep: damaged or modified", "keep: newest", "delete after the next backup", "delete"} {
		if got := plan.Backups[i].Retention; got != want {
			t.Errorf("backup %d: %q, want %q", i, got, want)
		}
	}
	done, err := h.Prune(t.Context(), func(PrunePlan) (bool, error) { return true, nil })
	must(t, err)
	left(t, files, "-xxxx")
	if !slices.Equal(done.Pruned, plan.Surplus) {
		t.Errorf("pruned %q, planned %q", done.Pruned, plan.Surplus)
	}
}
