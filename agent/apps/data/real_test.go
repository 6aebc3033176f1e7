//go:build e2e

package data

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/test/hosts"
)

// TestMain is also the pipe of rsync, and an application.
func TestMain(m *testing.M) {
	var err error
	switch os.Args[min(1, len(os.Args)-1)] {
	case "pipe":
		err = pipe(Socket(os.Args[2], os.Args[4]), os.Args[5])
	case "bank":
		err = bank(os.Args[2])
	default:
		m.Run()
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func pipe(socket, pass string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var conn net.Conn
	if err := hosts.Until(ctx, "the offer", func(context.Context) (err error) { conn, err = net.Dial("unix", socket); return err }); err != nil {
		return err
	}
	go func() {
		io.Copy(conn, io.MultiReader(strings.NewReader(pass), os.Stdin))
		conn.Close()
	}()
	io.Copy(os.Stdout, conn)
	return nil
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

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pair is two boards. The application "a" runs on the first.
type pair struct {
	*testing.T
	on, second Board
	tickets    int
}

func newPair(t *testing.T) *pair {
	ok(t, hosts.Install(t.Context(), os.Stderr, map[string]string{"rsync": "rsync"}))
	self, err := os.Executable()
	ok(t, err)
	run := t.TempDir()
	board := func() Board {
		return Board{Root: t.TempDir() + "/apps", Run: run, Node: func() (string, error) { return "n", nil }, Pipe: []string{self, "pipe", run}}
	}
	p := &pair{T: t, on: board(), second: board()}
	ok(t, p.do(p.on, Make, Args{}, nil))
	return p
}

func (p *pair) do(b Board, name string, args Args, answer any) error {
	args.Name = "a"
	text, _ := json.Marshal(args)
	got, err := b.Steps()[name].Do(p.Context(), text, &step.Report{ID: name})
	if text, _ = json.Marshal(got); err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// copy takes the steps that the master orders for a copy.
func (p *pair) copy(pods ...string) (c Copy, err error) {
	p.tickets++
	ticket := fmt.Sprint("t", p.tickets)
	var source Facts
	ok(p.T, p.do(p.on, Look, Args{Deep: true}, &source))
	given := make(chan error, 1)
	go func() { given <- p.do(p.on, Give, Args{Ticket: ticket, Pods: pods}, &c) }()
	if err := p.do(p.second, Take, Args{Ticket: ticket, From: "on", Source: source}, nil); err != nil {
		return Copy{}, err
	}
	if err := <-given; err != nil {
		return c, err
	}
	return c, p.do(p.second, Keep, Args{Ticket: ticket, Copy: &c}, nil)
}

func (p *pair) newest() string {
	all := (&task{dir: p.second.Root + "/a"}).generations()
	return all[len(all)-1].data()
}

// sh runs a script in the folder of the application on a board.
func (p *pair) sh(b Board, script string) string {
	p.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = b.Root + "/a"
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// startBank starts the bank in the cgroup of a pod, and returns the pod's UID.
func (p *pair) startBank() string {
	uid := fmt.Sprintf("%032d", os.Getpid())
	group := filepath.Join(p.sh(p.on, "findmnt -nt cgroup2 -o TARGET | head -1"), "relevo-test-pod"+uid)
	ok(p.T, os.Mkdir(group, 0o755))
	p.Cleanup(func() { ok(p.T, os.Remove(group)) })
	dir, err := os.Open(group)
	ok(p.T, err)
	defer dir.Close()
	cmd := exec.Command(p.on.Pipe[0], "bank", p.on.Root+"/a/data/bank.db")
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(dir.Fd()), Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	ok(p.T, errors.Join(err, cmd.Start()))
	p.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	_, err = out.Read(make([]byte, 1))
	ok(p.T, err)
	return uid
}

func TestCopiesUnderWrites(t *testing.T) {
	p := newPair(t)
	pod, rounds := p.startBank(), 3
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

func TestPauseForUnchangedData(t *testing.T) {
	p, folders := newPair(t), 1
	if os.Getenv("SLOW") != "" {
		folders = 40
	}
	p.sh(p.on, fmt.Sprintf("cd data; for i in $(seq %d); do mkdir $i; head -c 25M /dev/urandom | split -b 256k - $i/; done; find -type f -exec touch -d yesterday {} +", folders))
	for _, which := range []string{"first", "second"} {
		c, err := p.copy()
		ok(t, err)
		t.Logf("%d MB in %d files: the %s copy pauses for %v", c.Size>>20, folders*100, which, c.Pause)
	}
	if own := p.sh(p.second, "find copies/2/data -type f -links 1"); own != "" {
		t.Errorf("files that have not changed were written again: %.200s", own)
	}
}

const listing = `find . -printf '%p %y %m %U:%G %l\n' -type f -exec md5sum {} \; | sort`

func TestGenerations(t *testing.T) {
	p := newPair(t)
	p.sh(p.on, `cd data; mkdir -m 700 'a b' empty; echo 1 >'a b/-ñ
"x"'; ln -s /etc/passwd out; echo secret >key; chown 1883:5 key; chmod 400 key; mkfifo fifo`)
	for i := range Generations + 2 {
		p.sh(p.on, fmt.Sprintf("echo %d >data/count; touch -d 2020-01-01T00:00:00.%[1]d data/count", i)) // the same size and second
		_, err := p.copy()
		ok(t, err)
	}
	if got := p.sh(p.second, "cat copies/*/data/count | xargs"); got != "2 3 4 5 6" {
		t.Errorf("the generations have %q", got)
	}
	want := p.sh(p.on, "cd data; rm fifo; "+listing)

	p.sh(p.on, "cd data; echo new >new; rm key; echo 77 >count")
	given := make(chan error, 1)
	go func() { given <- p.do(p.second, Give, Args{Ticket: "back", Copied: true}, nil) }()
	ok(t, cmp.Or(p.do(p.on, Back, Args{Ticket: "back", From: "second"}, nil), <-given))
	if got := p.sh(p.on, "cd data; "+listing); got != want {
		t.Errorf("the data of before is\n%s\nwant\n%s", got, want)
	}

	p.sh(p.second, "mkdir data; echo old >data/stale")
	ok(t, p.do(p.second, Activate, Args{Ticket: "one"}, nil))
	if got := p.sh(p.second, "cd data; find -type f -links +1; "+listing); got != want {
		t.Errorf("the copy in place is\n%s\nwant, without hard links,\n%s", got, want)
	}
	p.sh(p.second, "echo 8 >data/count")
	ok(t, p.do(p.second, Activate, Args{Ticket: "one"}, nil)) // as the next master would
	ok(t, p.do(p.second, Purge, Args{Unused: true}, nil))
	if got := p.sh(p.second, "cat data/count aside-*/stale copies/7/data/count | xargs"); got != "8 old 6" {
		t.Errorf("data, what was put aside and the copy have %q", got)
	}
	ok(t, p.do(p.second, Purge, Args{}, nil))
	if exists(p.second.Root + "/a") {
		t.Error("a purge leaves the folder")
	}
}

// A large generation is renamed. Then no other may be left that shares its files.
func TestLargeActivation(t *testing.T) {
	p := newPair(t)
	p.sh(p.on, "echo 1 >data/photo")
	for range 2 {
		_, err := p.copy()
		ok(t, err)
	}
	ok(t, writeJSON(p.second.Root+"/a/copies/2/"+copyFile, Copy{Size: copyLimit + 1}))
	ok(t, p.do(p.second, Activate, Args{Ticket: "one"}, nil))
	if got := p.sh(p.second, `find -name photo -printf '%p %n'`); got != "./data/photo 1" {
		t.Errorf("the file is %q", got)
	}
}
