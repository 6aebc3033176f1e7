package hostfence

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/health/storage"
)

// These tests signal only their own children. TestHostFenceAtHome of test/e2e runs the whole step.

func TestWhyRebootWaits(t *testing.T) {
	for i, c := range []struct {
		elapsed            time.Duration
		blockers           []string
		stepRuns, dpkgRuns bool
		waits              bool
	}{
		{0, nil, false, false, false},
		{stepPatience, nil, false, true, true},
		{stepPatience, []string{"backup: it runs"}, false, false, true},
		{0, nil, true, false, true},
		{stepPatience, nil, true, false, false},
		{workPatience, []string{"backup: it runs"}, true, true, false},
	} {
		if why := whyRebootWaits(c.elapsed, c.blockers, c.stepRuns, func() bool { return !c.dpkgRuns }); (why != "") != c.waits {
			t.Errorf("case %d: got %q", i, why)
		}
	}
	if longest := workPatience + serviceGrace + 2*syncLimit; longest >= step.Slow {
		t.Errorf("a reboot may take %v", longest)
	}
}

func TestFileLocks(t *testing.T) {
	dir := t.TempDir()
	paths := []string{filepath.Join(dir, "frontend"), filepath.Join(dir, "missing"), filepath.Join(dir, "lock")}
	for _, path := range []string{paths[0], paths[2]} {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	dpkg := fileLocks{paths: paths[2:]}
	apt := fileLocks{paths: paths[:1]}
	ours := fileLocks{paths: paths}
	defer ours.release()
	if !dpkg.take() || ours.take() || !apt.take() {
		t.Error("want none of the locks while one is taken")
	}
	dpkg.release()
	apt.release()
	if !ours.take() || apt.take() {
		t.Error("the locks are not kept")
	}
}

func TestEndPrograms(t *testing.T) {
	saved := filepath.Join(t.TempDir(), "saved")
	var children []process
	for _, trap := range []string{`sleep 0.5; echo saved >"$0"; exit`, ""} {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", "trap '"+trap+"' TERM; echo; while :; do sleep 0.05; done", saved)
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Wait() })
		bufio.NewReader(out).ReadString('\n')
		p, runs := readProcess(cmd.Process.Pid)
		if !runs || p.parent != os.Getpid() || p.name != "sh" || int(p.user) != os.Geteuid() || (trap != "" && !p.handlesTerm) {
			t.Fatalf("got %+v", p)
		}
		p.handlesTerm = trap != "" // A shell blocks all signals for a moment around its children.
		cmd.Process.Signal(unix.SIGTERM)
		children = append(children, p)
	}
	if endPrograms(t.Context(), children); step.ReadText(saved) == "" {
		t.Error("a program had no time to save")
	}
}

func TestMayBeSaving(t *testing.T) {
	for grace, p := range map[time.Duration]process{
		0:            {},
		signalGrace:  {handlesTerm: true, termPending: true},
		podGrace:     {handlesTerm: true, cgroups: "0::/kubepods.slice/a"},
		serviceGrace: {handlesTerm: true},
	} {
		if mayBeSaving(p, grace) || (grace > 0 && !mayBeSaving(p, grace-1)) {
			t.Errorf("%+v does not get %v", p, grace)
		}
	}
}

func TestLocalMounts(t *testing.T) {
	const table = `1 0 179:2 / / rw shared:1 - ext4 /dev/root rw
2 1 0:50 / /mnt rw - nfs4 nas:/srv rw
3 1 8:1 / /my\040disk rw - ext4 /dev/sda1 rw
4 1 8:1 /a /pods/a rw - ext4 /dev/sda1 rw
5 1 0:51 / /tank rw - zfs tank rw
6 1 8:16 / /pods/b rw - ext4 /dev/longhorn/b rw
`
	var got []string
	for _, m := range localMounts(storage.ParseTable(strings.NewReader(table)), func(device string) bool { return device == "8:16" }) {
		got = append(got, m.Mountpoint)
	}
	if !slices.Equal(got, []string{"/", "/my disk", "/tank"}) {
		t.Errorf("got %q", got)
	}
}

func TestSyncAllAbandonsDeadDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sound, dead atomic.Int32
		hang := func() {
			dead.Add(1)
			<-t.Context().Done()
		}
		syncAll(t.Context(), []func(){hang, func() { sound.Add(1) }}, syncLimit)
		if sound.Load() != 2 || dead.Load() != 1 {
			t.Errorf("the sound disk got %d syncs, and the dead one %d", sound.Load(), dead.Load())
		}
	})
}
