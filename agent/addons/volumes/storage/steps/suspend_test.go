package steps

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Plain files stand for the cgroups of each driver and version. TestAutoFailover has real ones.
func TestSuspender(t *testing.T) {
	const uid = "0a1b2c3d-0000-4000-8000-00000000abcd"
	const escaped = "0a1b2c3d_0000_4000_8000_00000000abcd"
	for group, kind := range map[string]freezer{
		"v1/kubepods/pod" + uid:                               freezerV1,
		"v1/root/kubepods/besteffort/pod" + uid:               freezerV1,
		"v2/kubepods/burstable/pod" + uid:                     freezerV2,
		"v2/kubepods.slice/kubepods-pod" + escaped + ".slice": freezerV2,
		"v2/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod" + escaped + ".slice": freezerV2,
	} {
		dir := t.TempDir()
		s := &Suspender{run: dir, mountinfo: dir + "/mountinfo"}
		pods := []string{uid}
		file := filepath.Join(dir, group, kind.file)
		put := func(path, text string) error {
			return errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
		}
		check := func(what, want string, errs ...error) {
			t.Helper()
			if got, _ := os.ReadFile(file); string(got) != want || errors.Join(errs...) != nil {
				t.Fatalf("%s, %s: the state is %q, want %q; %v", group, what, got, want, errors.Join(errs...))
			}
		}
		mounts := fmt.Sprintf("1 0 0:1 / %s/v1 rw - cgroup cgroup rw,freezer\n2 0 0:2 / %[1]s/v2 rw - cgroup2 cgroup2 rw\n", dir)
		check("without a process", kind.frozen, put(s.mountinfo, mounts), put(file, kind.thawed), s.Freeze("notes", pods))
		note := dir + "/step.frozen"
		check("in a copy's pause", kind.frozen, put(note, kind.thawed+" "+file), s.Thaw("notes", pods))
		check("after a killed copy", kind.thawed, os.Chtimes(note, time.Time{}, time.Now().Add(-time.Hour)), s.Thaw("notes", pods))

		process := exec.CommandContext(t.Context(), "sleep", "600")
		check("start", kind.thawed, process.Start())
		check("list", kind.thawed, put(filepath.Join(dir, group, "container/cgroup.procs"), fmt.Sprintln(process.Process.Pid)))
		left, err := s.Kill(pods)
		check("killed", kind.frozen, err)
		if process.Wait() == nil || len(left) != 1 {
			t.Errorf("%s: the process was not killed, or %q is left", group, left)
		}
		check("removed", "", os.RemoveAll(filepath.Dir(file)))
		if left, err := s.Kill(pods); len(left) > 0 || err != nil {
			t.Errorf("%s: %q is left; %v", group, left, err)
		}
	}
}

// The agent has no CAP_KILL in cgroup v2, and a pod may run as any user.
func TestKillWithoutCapability(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: cgroups need root")
	}
	root := t.TempDir()
	process := exec.CommandContext(t.Context(), "sleep", "30")
	process.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534}}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(process.Start())
	runtime.LockOSThread() // The thread ends with the test, and its mounts and capabilities with it.
	check(unix.Unshare(unix.CLONE_NEWNS))
	check(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	check(unix.Mount("cgroup2", root, "cgroup2", 0, ""))
	defer unix.Unmount(root, unix.MNT_DETACH)
	pod, err := os.MkdirTemp(root, "rlv-kill-")
	check(err)
	defer os.Remove(pod)
	check(os.WriteFile(pod+"/cgroup.procs", fmt.Append(nil, process.Process.Pid), 0))
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var capabilities [2]unix.CapUserData
	check(unix.Capget(&header, &capabilities[0]))
	capabilities[0].Effective = 1 << unix.CAP_SYS_ADMIN
	check(unix.Capset(&header, &capabilities[0]))
	if kill(process.Process.Pid) == nil {
		t.Error("the signal is allowed, so the test proves nothing")
	}
	if err := (freezer{file: pod + "/" + freezerV2.file}).killAll(); process.Wait() == nil || err != nil {
		t.Errorf("the process was not killed: %v", err)
	}
}
