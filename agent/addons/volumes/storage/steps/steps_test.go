package steps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/scratch"
)

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pair is two hosts. The application "a" runs on the first.
type pair struct {
	*testing.T
	on, second Host
	tickets    int
	pauseLimit time.Duration
}

func dialSocket(ctx context.Context, socket string, request io.Reader) (io.ReadCloser, error) {
	for wait.For(ctx, time.Millisecond) {
		if conn, err := net.Dial("unix", socket); err == nil {
			go func() {
				io.Copy(conn, request)
				conn.Close()
			}()
			return conn, nil
		}
	}
	return nil, ctx.Err()
}

func newPair(t *testing.T, dir func(testing.TB) string) *pair {
	host := func() Host {
		h := newHost(dir(t)+"/apps", scratch.InMemory(t))
		h.Node = func() (string, error) { return "n", nil }
		return h
	}
	connect := func(h, to *Host) {
		h.Dial = func(ctx context.Context, _, ticket string, request io.Reader) (io.ReadCloser, error) {
			return dialSocket(ctx, Socket(to.Run, ticket), request)
		}
	}
	p := &pair{T: t, on: host(), second: host()}
	connect(&p.on, &p.second)
	connect(&p.second, &p.on)
	p.setRoom(1 << 40)
	ok(t, p.do(p.on, Make, Args{Data: Layout{UID: os.Getuid(), GID: os.Getgid()}}, nil))
	return p
}

func (p *pair) setRoom(bytes int64) {
	p.second.Space = func(string) (Space, error) { return Space{Free: bytes}, nil }
}

func (p *pair) do(b Host, name string, args Args, answer any) error {
	args.Name = "a"
	text, _ := json.Marshal(args)
	got, err := b.Steps()[name].Do(p.Context(), text, &step.Report{ID: name})
	if text, _ = json.Marshal(got); err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// copy takes the steps that the master orders for a copy.
func (p *pair) copy(pods ...string) (Copy, error) {
	ticket, c, err := p.fetch(pods...)
	if err != nil {
		return c, err
	}
	return c, p.do(p.second, Keep, Args{Ticket: ticket, Copy: &c}, nil)
}

// fetch takes those before Keep.
func (p *pair) fetch(pods ...string) (ticket string, c Copy, err error) {
	p.tickets++
	ticket = fmt.Sprint("t", p.tickets)
	var source Facts
	ok(p.T, p.do(p.on, Look, Args{MeasureData: true}, &source))
	given := make(chan error, 1)
	go func() {
		given <- p.do(p.on, Give, Args{Ticket: ticket, Pods: pods, PauseLimit: p.pauseLimit, Trace: true}, &c)
	}()
	if err := p.do(p.second, Take, Args{Ticket: ticket, From: "on", Source: source}, nil); err != nil && err != errInconsistent {
		return "", Copy{}, err
	}
	err = <-given
	return ticket, c, err
}

// change runs a script in the data, and copies that.
func (p *pair) change(script string) Copy {
	p.Helper()
	p.sh(p.on, "cd data; "+script)
	c, err := p.copy()
	ok(p.T, err)
	return c
}

// activate starts a generation on the second host, and returns what a script prints in it.
func (p *pair) activate(number int, script string) string {
	p.Helper()
	p.tickets++
	ok(p.T, p.do(p.second, Activate, Args{Ticket: fmt.Sprint("t", p.tickets), Number: number}, nil))
	return p.sh(p.second, "cd data; "+script)
}

func (p *pair) numbers() []int {
	var f Facts
	ok(p.T, p.do(p.second, Look, Args{}, &f))
	return slices.Sorted(maps.Keys(f.Copies))
}

// sh runs a script in the directory of the application on a host.
func (p *pair) sh(b Host, script string) string {
	p.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = b.Root + "/a"
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

const listing = `find . -printf '%p %y %m %U:%G %l\n' -type f -exec md5sum {} \; | sort`

func TestGenerations(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, `cd data; mkdir -m 700 'a b' empty; echo 1 >'a b/-ñ
"x"'; ln -s /etc/passwd out; echo secret >key; [ $(id -u) != 0 ] || chown 1883:5 key; chmod 400 key; mkfifo fifo`)
	for i := range 7 {
		p.sh(p.on, fmt.Sprintf("echo %d >data/count; touch -d 2020-01-01T00:00:00.%[1]d data/count", i)) // the same size and second
		_, err := p.copy()
		ok(t, err)
	}
	for i := range 7 {
		if got := p.activate(i+1, "cat count; echo damage >count; rm -rf ../data"); got != fmt.Sprint(i) {
			t.Errorf("generation %d has %q", i+1, got)
		}
	}
	want := p.sh(p.on, "cd data; rm fifo; "+listing)

	p.sh(p.on, "cd data; echo new >new; rm key; echo 77 >count")
	given := make(chan error, 1)
	go func() { given <- p.do(p.second, Give, Args{Ticket: "back", SendNewestCopy: true}, nil) }()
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
	ok(t, p.do(p.second, Purge, Args{OnlyIfEmpty: true}, nil))
	if got := p.sh(p.second, "cat data/count aside-*/stale copies/7/data/count | xargs"); got != "8 old 6" {
		t.Errorf("data, what was put aside and the copy have %q", got)
	}
	ok(t, p.do(p.second, Purge, Args{}, nil))
	if exists(p.second.Root + "/a") {
		t.Error("a purge leaves the folder")
	}
}

func TestActivationWithoutRoom(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.change("echo good >photo")
	p.change("echo damaged >photo")
	p.setRoom(1)
	if err := p.do(p.second, Activate, Args{Ticket: "one"}, nil); CodeOf(err) != CodeNoRoom || len(p.numbers()) != 2 {
		t.Fatalf("got %v, and the generations %v", err, p.numbers())
	}
	ok(t, p.do(p.second, Activate, Args{Ticket: "one", InPlace: true}, nil))
	if got := p.sh(p.second, `find -name photo -printf '%p %n'`); got != "./data/photo 1" || len(p.numbers()) != 0 {
		t.Errorf("the file is %q, and the generations are %v", got, p.numbers())
	}
}

// The generations of c14b2752 are full trees that share their unchanged files. The newest one here is torn, with the
// size and time of its source.
func TestGenerationsOfFormat1(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, `echo sound >data/db; echo same >data/photo; c=`+p.second.Root+`/a/copies; mkdir -p $c/4 $c/5 $c/new/data
		cp -a data $c/4; echo 'torn!' >$c/4/data/db; touch -r data/db $c/4/data/db; cp -al $c/4/data $c/5; echo 5 >$c/5/data/later
		echo '{"at":"2026-12-01T10:00:00Z","sum":"5f1c0e6d2b7a4c3d9e8f7a6b","size":283115520,"pause":31000000}' | tee $c/4/copy.json >$c/5/copy.json`)
	const show = "cat * | xargs; echo damage >photo"
	if got := p.activate(0, show); got != "torn! 5 same" {
		t.Errorf("the newest has %q", got)
	}
	p.change("true")
	for number, want := range map[int]string{4: "torn! same", 5: "torn! 5 same", 6: "sound same"} {
		if got := p.activate(number, show); got != want {
			t.Errorf("generation %d has %q, want %q", number, got, want)
		}
	}
}

func TestCopiesChangedByHand(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.change("echo 1 >count; echo same >photo")
	p.change("echo 2 >count")
	p.sh(p.second, "rm copies/2/data/photo; mkdir copies/mine")
	var f Facts
	ok(t, p.do(p.second, Look, Args{VerifyNewestCopy: true}, &f))
	p.change("true")
	if got := p.activate(0, "cat * | xargs"); !f.Newest.Altered || got != "2 same" {
		t.Errorf("the damage was reported as %+v, and the next copy has %q", f.Newest, got)
	}
	// The logs of the others must not be applied to the next copy.
	p.sh(p.second, "rm -r copies/3")
	p.change("echo 4 >count")
	if got := p.sh(p.second, "ls copies | xargs"); got != "1 2 4 mine" || !slices.Equal(p.numbers(), []int{4}) {
		t.Errorf("there are %s, and %v are offered", got, p.numbers())
	}
}

func TestFullDiskCostsNoCopyInVain(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.change("echo 1 >count")
	p.change("echo 2 >count")
	p.sh(p.on, "head -c 1M /dev/urandom >data/film")
	p.setRoom(100 << 10)
	_, before := p.copy()
	p.second.Space = func(string) (Space, error) { // Something else fills it during the transfer.
		if exists(p.second.Root + "/a/copies/3/data/film") {
			return Space{Free: -1}, nil
		}
		return Space{Free: 1 << 30}, nil
	}
	_, during := p.copy()
	for _, err := range []error{before, during} {
		if err == nil || !strings.Contains(err.Error(), "no room") {
			t.Errorf("got %v", err)
		}
	}
	if got := p.sh(p.second, "ls copies/2/data") + p.activate(1, "cat *"); got != "count1" {
		t.Errorf("the copies have %q", got)
	}
}

func TestRetention(t *testing.T) {
	const mb, hour = 1 << 20, time.Hour
	roomy, tight := Space{Free: 900 * mb, Total: 1000 * mb}, Space{Free: 190 * mb, Total: 1000 * mb}
	for name, c := range map[string]struct {
		copies int
		every  time.Duration
		space  Space
		last   func(*Copy) // changes the newest ten
		want   int
	}{
		"a week":                     {200, hour, roomy, nil, 31},
		"five, however old":          {5, 999 * hour, tight, nil, 0},
		"a clock that jumps ahead":   {100, hour, roomy, func(c *Copy) { c.At = c.At.AddDate(9, 0, 0) }, 0},
		"a clock that jumps back":    {100, hour, roomy, func(c *Copy) { c.At = time.Time{} }, 0},
		"a fifth stays free":         {100, hour, tight, nil, 10},
		"room to start":              {100, hour, roomy, func(c *Copy) { c.Size = 820 * mb }, 20},
		"no room to start, anyway":   {100, hour, roomy, func(c *Copy) { c.Size = 2000 * mb }, 0},
		"the last before the damage": {12, hour, tight, func(c *Copy) { c.Size = mb }, 1},
	} {
		all := make([]generation, c.copies)
		for i := range all {
			all[i].generationInfo = generationInfo{At: time.Unix(1e9, 0).Add(time.Duration(i) * c.every), Size: 50 * mb, UndoSize: mb}
			if c.last != nil && i >= c.copies-10 {
				c.last(&all[i].Copy)
			}
		}
		if got := countSurplus(all, c.space, false, time.Time{}); got != c.want {
			t.Errorf("%s: %d go, want %d", name, got, c.want)
		}
		if got := countSurplus(all, c.space, false, all[3].At); name == "a week" && got != 3 {
			t.Errorf("%s: %d go, although the fourth has earlier data", name, got)
		}
	}
}

func TestRetiredDataExpiresOnlyIfItWasCopied(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	c := p.change("echo 1 >count")
	p.sh(p.on, "echo late >data/count")
	ok(t, p.do(p.on, Retire, Args{Copy: &c}, nil))
	p.sh(p.on, "grep late aside-*/count")
}

func TestOutdatedMasterIsRefused(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	newer := Revision{"home", 2, 1}
	ok(t, p.do(p.on, Store, Args{Revision: newer, State: &State{Revision: newer}}, nil))
	for revision, want := range map[Revision]string{{"home", 1, 9}: CodeOutdated, newer: "", {"other", 1, 1}: "", {}: ""} {
		if err := p.do(p.on, Retire, Args{Revision: revision}, nil); CodeOf(err) != want {
			t.Errorf("%v: %v", revision, err)
		}
	}
}

func TestUnmountedDiskGetsNothing(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	if err := p.do(p.second, Make, Args{Disk: "/mnt/relevo-test"}, nil); err == nil || !strings.Contains(err.Error(), "no disk is mounted at /mnt/relevo-test") {
		t.Errorf("got %v", err)
	}
}

func TestMappingOutsideThePause(t *testing.T) {
	f, err := os.Create(t.TempDir() + "/db")
	ok(t, err)
	defer f.Close()
	var st unix.Stat_t
	ok(t, unix.Fstat(int(f.Fd()), &st))
	read := map[uint64]string{st.Ino: "db"}
	ok(t, new(pause).checkMappings(read))
	mapped, err := unix.Mmap(int(f.Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	ok(t, err)
	defer unix.Munmap(mapped)
	if err := new(pause).checkMappings(read); !errors.Is(err, mirror.ErrTorn) {
		t.Errorf("got %v", err)
	}
}

func TestDataBehindASymlink(t *testing.T) {
	p := newPair(t, scratch.InMemory)
	p.sh(p.on, "mv data ../mine; ln -s ../mine data")
	c := p.change("echo 1 >count")
	ok(t, p.do(p.on, Retire, Args{Copy: &c}, nil))
	if got := p.activate(0, "cat count") + p.sh(p.on, "cat aside-*/count"); got != "11" {
		t.Errorf("the copy and the former data have %q", got)
	}
}
