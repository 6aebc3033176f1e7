package folder

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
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
		if got := p.missingMountPoint(); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestIsPrivate(t *testing.T) {
	f, err := Open(t.TempDir(), t.TempDir(), "pi1-a", false)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	part, err := f.Create()
	if err != nil {
		t.Fatal(err)
	}
	defer part.Discard()
	for _, mode := range []os.FileMode{0o600, 0o700, 0o750, 0o755} {
		if err := part.Chmod(mode); err != nil {
			t.Fatal(err)
		}
		if private, err := part.IsPrivate(); err != nil || private != (mode <= 0o700) {
			t.Errorf("with mode %v: %t, %v", mode, private, err)
		}
	}
}

func TestExplain(t *testing.T) {
	if err := withRemedy(&os.PathError{Op: "write", Path: "x", Err: syscall.EFBIG}); !strings.Contains(err.Error(), "FAT ends at 4 GB") {
		t.Error(err)
	}
}

// TestPart: a file is no backup until it is published, one process writes at a time, and the next removes what an
// interrupted one has left.
func TestPart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	f, err := Open(dir, dir, "pi1-a", false)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := Open(dir, dir, "pi1-a", false); !errors.Is(err, ErrBusy) {
		t.Errorf("a second writer: %v", err)
	}
	at := time.Date(2026, 12, 26, 2, 0, 0, 0, time.UTC)
	for _, name := range []string{".relevo-pi1-b.part", "Copy of " + Name("home", at, false), "relevo-.tar.gz", "notes"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var part *Part
	for range 2 {
		if part, err = f.Create(); err != nil {
			t.Fatal(err)
		}
		defer part.Discard()
		if _, err := part.Write([]byte("half")); err != nil {
			t.Fatal(err)
		}
	}
	if list, err := List(dir); len(list) > 0 || err != nil {
		t.Errorf("before it is published: %v, %v", list, err)
	}
	if _, err := part.Publish("notes"); !errors.Is(err, os.ErrExist) {
		t.Errorf("under a name that is taken: %v", err)
	}
	file, err := part.Publish(Name("home", at, true))
	path := filepath.Join(dir, file.Name)
	part.Discard()
	if list, _ := List(dir); err != nil || !reflect.DeepEqual(list, []api.Backup{{File: path, At: at, Bytes: 4, Encrypted: true}}) {
		t.Errorf("after it: %v, %v", list, err)
	}
	if left, _ := os.ReadDir(dir); len(left) != 5 {
		t.Errorf("the folder has %v", left)
	}
	if err := errors.Join(os.Rename(dir, dir+".away"), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Create(); err == nil || !strings.Contains(err.Error(), "unmounted") {
		t.Errorf("in the bare mount point: %v", err)
	}
}

// TestDataLeavesRoomForTheKubelet: the data of a service must not get the pods of the host evicted.
func TestDataLeavesRoomForTheKubelet(t *testing.T) {
	const gigabyte = 1 << 30
	system := &Folder{Place: Place{Shared: true}}
	for name, tt := range map[string]struct {
		part Part
		fits bool
	}{
		"data on the system disk": {part: Part{folder: system, Spare: 1}},
		"the cluster's file":      {part: Part{folder: system}, fits: true},
		"data on a stick":         {part: Part{folder: &Folder{}, Spare: 1}, fits: true},
	} {
		if err := tt.part.checkFree(5*gigabyte, 32*gigabyte); (err == nil) != tt.fits {
			t.Errorf("%s: %v", name, err)
		}
	}
}
