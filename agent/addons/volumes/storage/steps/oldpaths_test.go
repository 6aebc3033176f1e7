package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/health/storage"
)

// oldPathHost has one claim, with real mounts.
type oldPathHost struct {
	*task
	t     *testing.T
	old   string
	where Whereabouts
}

var pages = Claim{Name: "pages", Path: "/storage/pvc-1"}

func newOldPathHost(t *testing.T) *oldPathHost {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: mounts need root")
	}
	top := t.TempDir()
	h := &oldPathHost{t: t, old: top + pages.Path, where: Whereabouts{IsPrimary: true, Claims: []OldPath{{Claim: pages, Provisioned: true}}}}
	host := newHost(top+Root, top+"/run")
	host.Whereabouts = func(string) (Whereabouts, bool) { return h.where, true }
	host.StartUnit = func(context.Context, string) error { return nil }
	h.task = host.taskFor("ns.old-paths") // The steps see the pods of any lab that runs beside this test.
	t.Cleanup(func() { ok(t, unmount(h.old)) })
	ok(t, errors.Join(os.MkdirAll(host.Run, 0o700), os.MkdirAll(h.old, 0o777), os.WriteFile(h.old+"/text", []byte("first"), 0o644)))
	return h
}

func (h *oldPathHost) run(name string, args Args) {
	h.t.Helper()
	args.Name = h.args.Name
	text, _ := json.Marshal(args)
	_, err := h.host.Steps()[name].Do(h.t.Context(), text, new(step.Report))
	ok(h.t, err)
}

func (h *oldPathHost) protect() { h.run(Enclose, Args{Claims: []Claim{pages}}) }

// store is the step by which a host learns of a changed record.
func (h *oldPathHost) store() { h.run(Store, Args{State: new(State)}) }

func (h *oldPathHost) boot() {
	ok(h.t, errors.Join(unmount(h.old), os.RemoveAll(h.host.Run)))
	ok(h.t, h.host.RestoreMounts(h.t.Context()))
}

// saves checks what a backup of the claim's parent gets: its text, "nothing", or "a failure".
func (h *oldPathHost) saves(want string) {
	h.t.Helper()
	archive := filepath.Join(h.t.TempDir(), "backup.tar")
	got := "a failure"
	if exec.Command("tar", "--one-file-system", "-cf", archive, "-C", filepath.Dir(h.old), ".").Run() == nil {
		content, err := exec.Command("tar", "-xOf", archive).Output()
		ok(h.t, err)
		if got = string(content); got == "" {
			got = "nothing"
		}
	}
	if got != want {
		h.t.Errorf("the backup gets %q, want %q", got, want)
	}
}

func (h *oldPathHost) isWritable() bool { return unix.Access(h.old, unix.W_OK) == nil }

func (h *oldPathHost) isPlainDirectory() bool {
	_, mounted := mountAt(h.old)
	return isDir(h.old) && !mounted
}

func TestBackupOfTheOldPath(t *testing.T) {
	h := newOldPathHost(t)
	for range 2 {
		h.protect()
		h.saves("first")
	}
	if os.RemoveAll(h.old) == nil {
		t.Error("a provisioner could delete the data")
	}
	h.boot()
	h.saves("first")

	t.Log("a restore replaces the data")
	ok(t, os.Rename(h.dataDir(), h.dir+"/aside-1"))
	ok(t, errors.Join(os.MkdirAll(h.dir+"/aside-2/pages", 0o700), os.WriteFile(h.dir+"/aside-2/pages/text", []byte("second"), 0o644)))
	h.run(Activate, Args{Ticket: "t1", Aside: "aside-2"})
	h.saves("second")

	t.Log("the data moves away, and this host gets its copies")
	h.where.IsPrimary = false
	h.where.Copy = &Copy{Epoch: 2}
	_, h.where.Copy.Sum = h.fingerprint(t.Context(), h.dataDir())
	h.store()
	h.saves("second")
	h.run(Retire, Args{Copy: h.where.Copy})
	h.boot()
	h.saves("second")
	h.run(Hold, Args{})
	h.saves("a failure")
	h.run(Unhold, Args{})
	h.saves("second")

	t.Log("its copy is outdated")
	h.where.Copy.Epoch++
	h.store()
	h.saves("a failure")
	h.where.Copy = nil
	h.boot()
	h.saves("a failure")

	t.Log("the protection ends on the other host, and the owner deletes the path")
	h.where = Whereabouts{Left: []string{pages.Path}}
	h.boot()
	h.saves("a failure")
	ok(t, errors.Join(unmount(h.old), os.RemoveAll(h.old)))
	h.boot()
	h.saves("nothing")
}

// isBareBetweenMounts changes the mount on a kernel before 6.5, and looks at the path before each new one.
func (h *oldPathHost) isBareBetweenMounts() (bare bool) {
	h.protect()
	defer func() { moveMount = unix.MoveMount }()
	moveMount = func(from int, fromPath string, to int, toPath string, flags int) error {
		if flags&moveBeneath != 0 {
			return unix.EINVAL
		}
		bare = bare || (toPath == h.old && exists(filepath.Join(h.old, noteFile)))
		return unix.MoveMount(from, fromPath, to, toPath, flags)
	}
	for i := range 3 {
		aside := fmt.Sprint("aside-", i)
		ok(h.t, os.Rename(h.dataDir(), h.dir+"/former-"+aside))
		ok(h.t, errors.Join(os.MkdirAll(h.dir+"/"+aside+"/pages", 0o700), os.WriteFile(h.dir+"/"+aside+"/pages/text", []byte(aside), 0o644)))
		h.run(Activate, Args{Ticket: fmt.Sprint("t", i), Aside: aside})
		h.saves(aside)
	}
	for range 4 {
		h.where.IsPrimary = !h.where.IsPrimary
		h.store()
	}
	h.saves("aside-2")
	return bare
}

// rsync --delete would empty its mirror in such a moment.
func TestOldPathIsNeverBare(t *testing.T) {
	h := newOldPathHost(t)
	if h.isBareBetweenMounts() {
		t.Error("a backup could see the path without a mount")
	}
	if table, err := storage.ReadTable(storage.OwnTable); err != nil || len(table.Stack(h.old)) != 2 {
		t.Errorf("mounts have piled up: %+v, %v", table.Stack(h.old), err)
	}
}

func TestDfPassesOverAnUnreadablePath(t *testing.T) {
	h := newOldPathHost(t)
	h.protect()
	h.where.IsPrimary = false
	h.store()
	h.saves("a failure")
	ok(t, os.Chmod(filepath.Dir(h.host.pathPrefix()), 0o755))
	for _, user := range []uint32{0, 65534} {
		df := exec.Command("df", "--all", "--type", unreadableKind)
		df.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
		if out, err := df.CombinedOutput(); err != nil {
			t.Errorf("df of user %d: %v: %s", user, err, out)
		}
	}
}

func TestOldPathBelowMntOnTheSystemDisk(t *testing.T) {
	t.Setenv("GOTMPDIR", "/mnt")
	h := newOldPathHost(t)
	ok(t, os.MkdirAll(h.dir, 0o700)) // Only in this test is that below /mnt too.
	h.protect()
	h.saves("first")
	if lacking, err := h.host.WithdrawMounts(); err != nil || lacking != nil {
		t.Errorf("the removal of the package names %q: %v", lacking, err)
	}
	h.saves("first")
}

func TestLinkOfRelease8BecomesAMount(t *testing.T) {
	h := newOldPathHost(t)
	ok(t, errors.Join(os.MkdirAll(h.dataDir(), 0o700), relocate(h.old, h.claimDir(pages.Name))))
	h.saves("nothing")
	ok(t, h.host.RestoreMounts(t.Context()))
	h.saves("first")
}

func TestOldPathIsWritableForThoseWhoNeedIt(t *testing.T) {
	for name, c := range map[string]struct {
		path           OldPath
		now, afterBoot bool
	}{
		"a local volume":            {OldPath{Claim: pages, Provisioned: true}, false, false},
		"a hostPath volume":         {OldPath{Claim: pages, Provisioned: true, Remounted: true}, true, false},
		"its volume is the old one": {OldPath{Name: pages.Name, Path: pages.Path, Joining: true, Provisioned: true}, true, true},
		"the owner's directory":     {OldPath{Claim: pages}, true, true},
	} {
		h := newOldPathHost(t)
		h.where.Claims[0] = c.path
		h.protect()
		h.store()
		now := h.isWritable()
		if h.boot(); now != c.now || h.isWritable() != c.afterBoot {
			t.Errorf("%s: writable %v, and after a boot %v", name, now, h.isWritable())
		}
	}
}

func TestNextHostShowsTheData(t *testing.T) {
	h := newOldPathHost(t)
	ok(t, errors.Join(os.MkdirAll(h.claimDir(pages.Name), 0o700), os.WriteFile(h.claimDir(pages.Name)+"/text", []byte("moved"), 0o644)))
	h.store()
	h.saves("first") // That path is the owner's.
	ok(t, os.RemoveAll(filepath.Dir(h.old)))
	h.store()
	h.saves("moved")
	h.where = Whereabouts{Left: []string{pages.Path}}
	h.store()
	h.saves("nothing")
}

func TestOldPathGetsItsDirectoryBack(t *testing.T) {
	h := newOldPathHost(t)
	h.protect()
	if lacking, err := h.host.WithdrawMounts(); err != nil || lacking != nil || !h.isPlainDirectory() || !exists(h.claimDir(pages.Name)+"/text") {
		t.Fatalf("after the removal of the package: %q, %v", lacking, err)
	}
	h.saves("first")
	h.boot() // It is installed again.
	h.saves("first")
	if !isDir(h.claimDir(pages.Name)) {
		t.Fatal("no copy would have the claim")
	}
	h.where.Claims[0].Leaving = true
	for range 2 {
		h.run(HandBack, Args{Claims: []Claim{pages}})
		h.store()
	}
	h.saves("first")
	if !h.isPlainDirectory() || len(h.host.readStandIns()) > 0 {
		t.Error("the mount has outlasted the protection")
	}
}

func TestRemovalNamesWhatABackupLoses(t *testing.T) {
	h := newOldPathHost(t)
	h.protect()
	h.where.IsPrimary = false
	h.store()
	if lacking, err := h.host.WithdrawMounts(); err != nil || !slices.Equal(lacking, []string{pages.Path}) {
		t.Errorf("it names %q: %v", lacking, err)
	}
	h.saves("nothing")
}

// A pod that counted as a user would keep the data of a former primary from becoming a copy.
func TestBackupPodDoesNotUseTheData(t *testing.T) {
	mounts := []storage.Bind{
		{Device: "0:50", Root: "/", Point: "/"},
		{Device: "8:1", Root: "/srv", Point: "/backup"},
		{Device: "8:1", Root: "/var/lib/relevo-apps/ns.wiki/data/pages", Point: "/backup/storage/pvc-1"},
		{Device: "8:1", Root: "/var/lib/relevo-apps/ns.wiki/data/pages", Point: "/srv/storage/pvc-1"},
		{Device: "0:60", Root: "/", Point: "/backup/storage/pvc-1", Kind: unreadableKind},
	}
	identities := []string{"8:1/srv/storage/pvc-1"}
	if !showsStandIn(mounts[2], mounts, identities) || showsStandIn(mounts[3], mounts, identities) {
		t.Error("only the mount below the parent is relevo's")
	}
}

func TestLocationThroughABindMount(t *testing.T) {
	h := newOldPathHost(t)
	top := h.host.pathPrefix()
	ok(t, errors.Join(os.MkdirAll(top+"/srv/data/sub", 0o700), unix.Mount(top+"/srv", h.old, "", unix.MS_BIND, "")))
	locate := func(path string) Location { return h.locateClaim(t.Context(), Claim{Name: "a", Path: path}) }
	if !locate("/srv/data").Contains(locate(pages.Path+"/data/sub")) || locate("/srv/data/sub").Contains(locate(pages.Path+"/data")) {
		t.Error("the mount hides which directory has the other")
	}
}
