package folder

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/health/storage"
)

func TestUnmounted(t *testing.T) {
	const fstab = "PARTUUID=1 / ext4 defaults 0 1\r\n#UUID=9 /srv/old ext4\r\nUUID=2\t/srv/my\\040disk/\text4 nofail 0 2\r\n/swap none swap\r\n"
	for _, tt := range []struct {
		path, point, kind string
		wasApart          bool
		want              string
	}{
		{"/media/usb", "/", "ext4", false, "/media/usb"},
		{"/mnt/backups", "/", "ext4", false, "/mnt/backups"},
		{"/run/media/ann/STICK", "/run", "tmpfs", false, "/run/media/ann/STICK"},
		{"/media/usb", "/media", "tmpfs", false, "/media/usb"},
		{"/srv/my disk/relevo", "/", "ext4", false, "/srv/my disk"},
		{"/net/nas", "/net/nas", "autofs", false, "/net/nas"},
		{"/backups", "/", "ext4", true, "/backups"},
		{"/media/usb/relevo", "/media/usb", "vfat", true, ""},
		{"/mnt/backups", "/mnt", "ext4", false, ""},
		{"/srv/my disk/relevo", "/srv/my disk", "ext4", true, ""},
		{"/srv/old", "/", "ext4", false, ""},
		{"/mediathek", "/", "ext4", false, ""},
	} {
		p := Place{Path: tt.path, Mount: storage.Mount{Point: tt.point, Kind: tt.kind}, Fstab: fstab, Shared: tt.point == "/", WasApart: tt.wasApart}
		if got := p.unmounted(); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestWarnings(t *testing.T) {
	fat := Place{Path: "/media/usb", Mount: storage.Mount{Kind: "vfat"}}
	if got := fat.Warnings(false, false); len(got) != 1 || !strings.Contains(got[0], "(vfat) keeps no mode 0600") || fat.Warnings(true, false) != nil {
		t.Errorf("on FAT: %q; encrypted: %q", got, fat.Warnings(true, false))
	}
	if err := explain(&os.PathError{Op: "write", Path: "x", Err: syscall.EFBIG}); !strings.Contains(err.Error(), "FAT ends at 4 GB") {
		t.Error(err)
	}
}

// TestPart: a file is no backup until it is published, one process writes at a time, and the next removes what an
// interrupted one has left.
func TestPart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	f, err := Open(dir, dir, false)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := Open(dir, dir, false); !errors.Is(err, ErrBusy) {
		t.Errorf("a second writer: %v", err)
	}
	at := time.Date(2026, 12, 26, 2, 0, 0, 0, time.UTC)
	for _, name := range []string{Name("home-2", at, false), "Copy of " + Name("home", at, false), "relevo-.tar.gz", "notes"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var part *Part
	for range 2 {
		if part, err = f.Create("pi1"); err != nil {
			t.Fatal(err)
		}
		defer part.Discard()
		if _, err := part.Write([]byte("half")); err != nil {
			t.Fatal(err)
		}
	}
	if list, err := List(dir, "home"); len(list) > 0 || err != nil {
		t.Errorf("before it is published: %v, %v", list, err)
	}
	path, err := part.Publish(Name("home", at, true))
	part.Discard()
	if list, _ := List(dir, "home"); err != nil || !reflect.DeepEqual(list, []api.Backup{{File: path, At: at, Bytes: 4, Encrypted: true}}) {
		t.Errorf("after it: %v, %v", list, err)
	}
	if pruned, err := f.Prune("home", config.Keep{}, at.AddDate(9, 0, 0), nil, nil); len(pruned) > 0 || err != nil {
		t.Errorf("the last one was pruned: %v, %v", pruned, err)
	}
	if left, _ := os.ReadDir(dir); len(left) != 5 {
		t.Errorf("the folder has %v", left)
	}
}

// nightly writes and prunes a backup each night, and returns the dates of those that stay.
func nightly(list []api.Backup, from time.Time, nights int, check func(night int) *api.Rehearsal) ([]api.Backup, string) {
	for night := range nights {
		now := from.AddDate(0, 0, night)
		list = append(list, api.Backup{File: now.Format("2006-01-02"), At: now, Checked: check(night)})
		slices.SortFunc(list, func(a, b api.Backup) int { return b.At.Compare(a.At) })
		surplus := Surplus(list, config.BackupDefaults().Keep, now)
		list = slices.DeleteFunc(list, func(b api.Backup) bool { return slices.Contains(surplus, b.File) })
	}
	var names []string
	for _, b := range list {
		names = append(names, b.File)
	}
	return list, strings.Join(names, " ")
}

func TestSurplus(t *testing.T) {
	day := func(y, m, d int) time.Time { return time.Date(y, time.Month(m), d, 2, 0, 0, 0, time.UTC) }
	unchecked := func(int) *api.Rehearsal { return nil }
	year, got := nightly(nil, day(2026, 1, 1), 360, unchecked)
	const kept = "2026-12-26 2026-12-25 2026-12-24 2026-12-23 2026-12-22 2026-12-21 2026-12-20 2026-12-13 2026-12-06 2026-11-30 2026-10-31 2026-09-30 2026-08-31 2026-07-31"
	if got != kept {
		t.Errorf("after a year: %s", got)
	}
	if _, got := nightly(slices.Clone(year), day(2027, 1, 1), 300, func(int) *api.Rehearsal { return &api.Rehearsal{Error: "it does not start"} }); !strings.HasSuffix(got, kept) {
		t.Errorf("backups that do not start have pushed good ones out: %s", got)
	}
	if _, got := nightly(slices.Clone(year), day(1970, 1, 1), 30, unchecked); !strings.HasPrefix(got, kept) {
		t.Errorf("with a clock in 1970: %s", got)
	}
	if _, got := nightly(slices.Clone(year), day(2099, 1, 1), 1, unchecked); strings.Count(got, "2026") < 11 {
		t.Errorf("with a clock in 2099: %s", got)
	}
	_, got = nightly(nil, day(2026, 1, 3), 300, func(night int) *api.Rehearsal { return map[int]*api.Rehearsal{0: {OK: true}}[night] })
	if !strings.HasSuffix(got, "2026-01-03") {
		t.Errorf("the only one that was started is gone: %s", got)
	}
}
