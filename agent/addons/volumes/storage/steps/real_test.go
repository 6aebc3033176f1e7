//go:build e2e

package steps

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/scratch"
)

// TestMain is also an application.
func TestMain(m *testing.M) {
	var err error
	switch os.Args[min(1, len(os.Args)-1)] {
	case "bank":
		err = bank(os.Args[2])
	case "logger":
		err = logger(os.Args[2])
	default:
		m.Run()
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// bank moves money between 4000 accounts as fast as it can. Their sum stays 0.
func bank(path string) error {
	db, err := sql.Open("sqlite", "file:"+path+"?_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)&_pragma=wal_autocheckpoint(100)")
	if err != nil {
		return err
	}
	_, err = db.Exec(`CREATE TABLE accounts (id INTEGER PRIMARY KEY, money, note); CREATE INDEX notes ON accounts (note);
		WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i+1 FROM n WHERE i < 3999) INSERT INTO accounts SELECT i, 0, randomblob(200) FROM n`)
	fmt.Println("open")
	for i := 0; err == nil; i++ {
		_, err = db.Exec(`UPDATE accounts SET money = money + iif(id < 2000, 1, -1), note = randomblob(200) WHERE id IN (?, ?)`, i*7919%2000, 2000+i*104729%2000)
	}
	return err
}

// logger inserts ten rows a second into an existing database.
func logger(path string) error {
	db, err := sql.Open("sqlite", path)
	fmt.Println("open")
	for ; err == nil; time.Sleep(time.Second / 10) {
		_, err = db.Exec(`INSERT INTO rows (text) VALUES (randomblob(100))`)
	}
	return err
}

// checkBank returns the money that was moved in a copy of the bank. It opens a copy of that, since SQLite writes.
func checkBank(t *testing.T, dir string) (moved int, err error) {
	scratch := t.TempDir()
	defer os.RemoveAll(scratch)
	ok(t, os.CopyFS(scratch, os.DirFS(dir)))
	db, err := sql.Open("sqlite", scratch+"/bank.db")
	ok(t, err)
	defer db.Close()
	verdict, sum := "", 0
	err = cmp.Or(db.QueryRow("PRAGMA integrity_check").Scan(&verdict), db.QueryRow("SELECT sum(money), sum(abs(money)) FROM accounts").Scan(&sum, &moved))
	if err == nil && (verdict != "ok" || sum != 0) {
		err = fmt.Errorf("the sum is %d, and SQLite says %.80q", sum, verdict)
	}
	return moved, err
}

// newest returns the files of the newest generation.
func (p *pair) newest() string {
	t := &task{host: p.second, dir: p.second.Root + "/a"}
	defer t.unlock()
	g, err := t.pinNewest(p.Context())
	ok(p.T, err)
	return g.dataDir()
}

func needRsync(t *testing.T) {
	ok(t, hosts.Install(t.Context(), os.Stderr, map[string]string{"rsync": "rsync"}))
}

// startPod starts one of the programs in the cgroup of a pod, and returns the pod's UID.
func (p *pair) startPod(program string) string {
	self, err := os.Executable()
	ok(p.T, err)
	return p.startIn("cgroup2", self, program, p.on.Root+"/a/data/bank.db")
}

// startIn returns when the command has printed something. hierarchy has the arguments of findmnt -t.
func (p *pair) startIn(hierarchy string, command ...string) string {
	uid := fmt.Sprintf("%036d", os.Getpid())
	group := filepath.Join(p.sh(p.on, "findmnt -no TARGET -t "+hierarchy+" | head -1"), "relevo-test-pod"+uid)
	ok(p.T, os.Mkdir(group, 0o755))
	cmd := exec.Command("sh", append([]string{"-c", `echo $$ >$0/cgroup.procs && exec "$@"`, group}, command...)...)
	cmd.Dir, cmd.SysProcAttr = p.on.Root+"/a/data", &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	ok(p.T, errors.Join(err, cmd.Start()))
	p.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		defer cmd.Wait()
		ok(p.T, hosts.Until(ctx, "the pod to end", func(context.Context) error {
			for _, pid := range processesOf([]string{uid}) {
				syscall.Kill(pid, syscall.SIGKILL)
			}
			return os.Remove(group)
		}))
	})
	_, err = out.Read(make([]byte, 1))
	ok(p.T, err)
	return uid
}

// beats waits until the pod has created the file beat once more.
func (p *pair) beats() {
	p.Helper()
	p.sh(p.on, "rm -f data/beat; timeout 30 sh -c 'until [ -e data/beat ]; do sleep 0.05; done'")
}

// A shell with job control takes a stopped job for one that has ended.
const jobControl = `set -m; sh -c 'echo up; while sleep 0.05; do : >beat; done' & fg >/dev/null`

func TestPauseIsNotNoticed(t *testing.T) {
	hierarchies := []string{"cgroup2"}
	if exists("/sys/fs/cgroup/freezer/cgroup.procs") {
		hierarchies = append(hierarchies, "cgroup -O freezer")
	}
	unit, err := os.ReadFile("../../../../../systemd/relevo-step@.service")
	ok(t, err)
	_, thaw, _ := strings.Cut(string(unit), "ExecStopPost=-")
	thaw, _, _ = strings.Cut(thaw, "\n")
	for _, hierarchy := range hierarchies {
		t.Run(hierarchy, func(t *testing.T) {
			p := newPair(t, scratch.InMemory)
			pods := []string{p.startIn(hierarchy, "bash", "-c", jobControl+"; touch noticed")}
			_, err := p.copy(pods...)
			ok(t, err)
			p.beats()

			killed := &pause{pods: pods, limit: time.Minute, thawFile: p.on.Run + "/step.frozen"}
			killed.began = time.Now()
			ok(t, killed.freeze(t.Context()))
			defer killed.end()
			if len(killed.frozen) != 1 || !killed.frozen[0].isFrozen() {
				t.Fatalf("not frozen: %v", killed.frozen)
			}
			p.sh(p.on, strings.NewReplacer("/run/relevo/steps/%i", p.on.Run+"/step", "$$", "$").Replace(thaw))
			p.beats()
			p.sh(p.on, "test ! -e data/noticed")
		})
	}
}

func TestTerminate(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	args := Args{Pods: []string{p.startIn("cgroup2", "sh", "-c", `trap 'touch clean; exit' TERM; echo up; while sleep 0.05; do : >beat; done`)}}
	p.on.KubeletRuns = func() bool { return true }
	if p.do(p.on, Terminate, args, nil) == nil {
		t.Error("pods were ended beside their kubelet")
	}
	p.beats()
	p.on.KubeletRuns = func() bool { return false }
	ok(t, p.do(p.on, Terminate, args, nil))
	p.sh(p.on, "test -e data/clean")
}

// A file system image stands for the card. What it has at one moment is what a power cut leaves.
func TestWriteWithOldTimesAfterAPowerCut(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, `truncate -s 32M card; mkfs.ext4 -q card; mount -o loop,commit=300 card data`)
	defer p.sh(p.on, "umount data")
	p.on.Mounts = func(string) string { return "" } // The next boot may give out the same numbers.
	p.change("echo old >db; sync -f db")
	stat := p.sh(p.on, "stat -c %z data/db")
	p.sh(p.on, `echo new | dd of=data/db conv=notrunc,fdatasync status=none; cp card cut; umount data; mount -o loop cut data`)
	if now := p.sh(p.on, "stat -c %z data/db; cat data/db"); now != stat+"\nnew" {
		t.Fatalf("the cut has not left new content with the time %s: %s", stat, now)
	}
	for _, want := range []string{"old", "new"} { // The first is the control.
		p.change("true")
		if got := p.sh(p.second, "cat copies/*/data/db"); got != want {
			t.Errorf("the copy has %q, want %q", got, want)
		}
		p.on.Boot = "next"
	}
}

func TestCopyGoesToTheDiskWithTheVolumes(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	ssd := p.on.Root + "/a/ssd"
	p.sh(p.on, `mkdir ssd; truncate -s 32M image; mkfs.ext4 -q image; mount -o loop image ssd`)
	defer p.sh(p.on, "umount ssd")
	p.second.Root = scratch.InMemory(t) + Root
	ok(t, errors.Join(os.MkdirAll(p.second.Root, 0o700), os.Symlink(ssd, p.second.pathPrefix()+"/storage")))
	for near, want := range map[string]string{"/storage/pvc-1": ssd, "/srv/pvc-1": ""} {
		var f Facts
		if ok(t, p.do(p.second, Look, Args{SameDiskAs: near}, &f)); f.SameDisk != want || f.DiskProblem != "" {
			t.Errorf("%s: %+v", near, f)
		}
	}
}

func TestCopiesUnderWrites(t *testing.T) {
	needRsync(t)
	p := newPair(t, scratch.OnDisk)
	pod, rounds := p.startPod("bank"), 3
	if os.Getenv("SLOW") != "" {
		rounds = 100
	}
	var first, last int
	var longest time.Duration
	for i := range rounds {
		c, err := p.copy(pod)
		ok(t, err)
		if last, err = checkBank(t, p.newest()); err != nil {
			t.Fatalf("copy %d is corrupt: %v", i, err)
		}
		first, longest = cmp.Or(first, last), max(longest, c.Pause)
	}
	if t.Logf("%d sound copies with %d writes between them; the longest pause took %v", rounds, (last-first)/2, longest); last == first {
		t.Error("the application has not gone on")
	}

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	ok(t, hosts.Until(ctx, "the control: a writer that is not paused has its copy refused", func(context.Context) error {
		if _, err := p.copy(); err == nil || !strings.Contains(err.Error(), "may be torn") {
			return fmt.Errorf("the copy ends with %v", err)
		}
		return nil
	}))
	_, err := checkBank(t, p.newest())
	ok(t, err)
	ok(t, hosts.Until(ctx, "the control: a plain rsync is corrupt", func(context.Context) error {
		p.sh(p.on, "rm -rf live; rsync -a --bwlimit=50m data/ live")
		if _, err := checkBank(t, p.on.Root+"/a/live"); err == nil {
			return errors.New("it is sound")
		}
		return nil
	}))
}

// The application continues at the limit, even while the copy is stuck.
func TestPauseEndsAtItsLimit(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	stuck := &pause{pods: []string{p.startPod("bank")}, limit: time.Second, thawFile: p.on.Run + "/paused"}
	ok(t, stuck.Pause(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ok(t, hosts.Until(ctx, "the application to continue", func(context.Context) error {
		if stuck.frozen[0].isFrozen() {
			return errors.New("it is paused")
		}
		return nil
	}))
	if stuck.Resume(nil) == nil {
		t.Error("the pause counts as held")
	}
}

func TestMountedLibraryIsNeverDeleted(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	c := p.change("mkdir photos; mount -t tmpfs none photos; echo mine >photos/one")
	defer p.sh(p.on, "umount $(find . -name photos)")
	ok(t, p.do(p.on, Retire, Args{Copy: &c}, nil))
	if err := p.do(p.on, Purge, Args{}, nil); err == nil || p.sh(p.on, "cat aside-*/photos/one") != "mine" {
		t.Errorf("the purge ends with %v", err)
	}
}

func TestProcessesTellOfUse(t *testing.T) {
	for mount, want := range map[string]bool{"true": true, "mount --bind $0 .": false} {
		t.Run(fmt.Sprint(want), func(t *testing.T) {
			p := newPair(t, scratch.InMemory)
			p.change("echo 1 >count")
			dir := p.activate(0, "pwd")
			p.startIn("cgroup2", "unshare", "-m", "sh", "-ec", mount+"; echo; exec sleep 1h", dir)
			if p.unused() != want {
				t.Errorf("with a pod that has run %q, unused is not %v", mount, want)
			}
		})
	}
}
