package steps

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// backupContainer is a shell with private mounts, which has the parent of the old path at another path.
type backupContainer struct {
	t   *testing.T
	dir string
	in  io.Writer
	out *bufio.Reader
}

func (h *oldPathHost) startContainer(mode string, namespaces ...string) *backupContainer {
	if _, err := exec.LookPath("rsync"); err != nil {
		h.t.Skip("SKIPPED: rsync is not installed")
	}
	c := &backupContainer{t: h.t, dir: h.t.TempDir()}
	shell := exec.Command("unshare", append(namespaces, "--mount", "--propagation", "private", "sh")...)
	shell.Dir = c.dir
	in, errIn := shell.StdinPipe()
	out, errOut := shell.StdoutPipe()
	ok(h.t, errors.Join(errIn, errOut, shell.Start()))
	h.t.Cleanup(func() { ok(h.t, errors.Join(in.Close(), shell.Wait())) })
	c.in = in
	c.out = bufio.NewReader(out)
	if !c.succeeds(fmt.Sprintf("mkdir source && mount --rbind %s source && mount -o remount,bind,%s source", filepath.Dir(h.old), mode)) {
		h.t.Fatal("the container has not started")
	}
	return c
}

func (c *backupContainer) succeeds(script string) bool {
	fmt.Fprintf(c.in, "(%s) >/dev/null 2>&1; echo $?\n", script)
	code, err := c.out.ReadString('\n')
	ok(c.t, err)
	return code == "0\n"
}

// runJob runs the owner's job, and returns the text in the mirror, after "failed, " if the job has failed.
func (c *backupContainer) runJob() (got string) {
	if !c.succeeds("rsync -a --checksum --delete source/ mirror/") {
		got = "failed, "
	}
	if !isDir(c.dir + "/mirror/pvc-1") { // A link saves nothing.
		return got
	}
	text, _ := os.ReadFile(c.dir + "/mirror/pvc-1/text") // The job may have deleted it.
	return got + string(text)
}

func (c *backupContainer) mirrors(want string) {
	c.t.Helper()
	if got := c.runJob(); got != want {
		c.t.Errorf("the mirror has %q, want %q", got, want)
	}
}

func TestBackupInContainerWithPrivateMounts(t *testing.T) {
	h := newOldPathHost(t)
	early := h.startContainer("ro")
	early.mirrors("first")
	if found := h.locateClaim(t.Context(), Claim{Name: pages.Name, Path: pages.Path, Joining: true}); found.WhyUnprotectable != "" {
		t.Error(found.WhyUnprotectable)
	}
	h.where.Claims[0].Provisioned = false // So the host may write there.
	h.protect()
	early.mirrors("first")
	if early.succeeds("touch source/pvc-1/new") || !h.isWritable() {
		t.Error("a container with a read-only mount can write, or the host cannot")
	}
	all := []*backupContainer{early, h.startContainer("rw")}
	if exec.Command("unshare", "--user", "--map-root-user", "true").Run() == nil { // There the mounts from the host are locked.
		all = append(all, h.startContainer("rw", "--user", "--map-root-user"))
	}
	mirror := func(want string) {
		t.Helper()
		for _, c := range all {
			c.mirrors(want)
		}
	}
	mirror("first")

	t.Log("a restore replaces the data, and the former is deleted")
	ok(t, os.Rename(h.dataDir(), h.dir+"/aside-1"))
	ok(t, errors.Join(os.MkdirAll(h.dir+"/aside-2/pages", 0o700), os.WriteFile(h.dir+"/aside-2/pages/text", []byte("second"), 0o644)))
	h.run(Activate, Args{Ticket: "t1", Aside: "aside-2"})
	ok(t, os.RemoveAll(h.dir+"/aside-1"))
	mirror("second")

	t.Log("the data moves away, and returns")
	h.where.IsPrimary = false
	h.store()
	mirror("failed, second")
	h.where.IsPrimary = true
	h.store()
	mirror("second")

	t.Log("the protection ends")
	h.where.Claims[0].Leaving = true
	h.run(HandBack, Args{Claims: []Claim{pages}})
	mirror("second")
}

func TestContainerKeepsItsOwnMountAtTheOldPath(t *testing.T) {
	h := newOldPathHost(t)
	h.protect()
	c := h.startContainer("rw")
	if !c.succeeds("mount -t tmpfs own source/pvc-1 && printf own >source/pvc-1/text") {
		t.Fatal("it has no mount of its own")
	}
	h.where.IsPrimary = false
	h.store()
	c.mirrors("own")
}

// TestProtectNamesProcessThatItCannotServe runs the check in a process without the right to enter other namespaces.
func TestProtectNamesProcessThatItCannotServe(t *testing.T) {
	if dir := os.Getenv("RELEVO_TEST_ONLOOKED"); dir != "" {
		fmt.Println(checkOnlookers(dir))
		return
	}
	h := newOldPathHost(t)
	h.startContainer("ro")
	check := exec.Command("setpriv", "--bounding-set", "-sys_chroot", os.Args[0], "-test.run="+t.Name())
	check.Env = append(os.Environ(), "RELEVO_TEST_ONLOOKED="+h.old)
	if out, err := check.CombinedOutput(); err != nil || !strings.Contains(string(out), "would find "+h.old+" empty") {
		t.Errorf("%v: %s", err, out)
	}
}
