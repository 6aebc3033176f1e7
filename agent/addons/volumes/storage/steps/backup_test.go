package steps

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/scratch"
)

// boardWith returns a task on a new host, in whose directory of the application a script has run.
func boardWith(t *testing.T, script string) *task {
	b := newHost(scratch.OnDisk(t), t.TempDir())
	on := &task{host: b, args: Args{Name: "wiki", Ticket: "t"}, report: new(step.Report), dir: filepath.Join(b.Root, "wiki")}
	if err := on.ensureDir(); err != nil {
		t.Fatal(err)
	}
	on.script(t, script)
	return on
}

func (t *task) script(test *testing.T, script string) string {
	test.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = t.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		test.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// asAgent runs a step, and calls use with the connection to it.
func (t *task) asAgent(ctx context.Context, do func(*task, context.Context) error, use func(net.Conn)) error {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- do(t, ctx); cancel() }()
	for wait.For(ctx, time.Millisecond) {
		if conn, err := net.Dial("unix", Socket(t.host.Run, t.args.Ticket)); err == nil {
			use(conn)
			conn.Close()
			break
		}
	}
	return <-ended
}

func (t *task) unpacks(ctx context.Context, bare []byte) error {
	return t.asAgent(ctx, (*task).unpack, func(c net.Conn) { c.Write(bare) })
}

const twoGenerations = `mkdir -p copies/1/data copies/2/data; echo {} | tee copies/1/copy.json >copies/2/copy.json; cd copies/2/data
mkdir -p a/b empty; head -c 3000000 /dev/urandom >a/b/large; : >a/none; echo x >"$(printf 'caf\351\n: *')"; echo y >"a.$(printf %0200d 1)"
ln a/b/large hard; ln -s /etc/passwd out; ln -s ../nowhere a/up; [ $(id -u) != 0 ] || chown -hR 1883:70000000 .
chmod 4750 a/none; chmod 2770 a; chmod 1777 empty; touch -d '2001-02-03 04:05:06.789' a/b/large a/b; touch -d 2300-01-01 a/none`

func TestBackupAndBack(t *testing.T) {
	from, to := boardWith(t, twoGenerations), boardWith(t, "mkdir data; echo present >data/file")
	ok(t, unix.Setxattr(from.dir+"/copies/2/data/hard", "user.a=b", []byte{0, 1}, 0))
	var bare []byte
	if err := errors.Join(from.asAgent(t.Context(), (*task).pack, func(c net.Conn) { bare, _ = io.ReadAll(c) }), to.unpacks(t.Context(), bare)); err != nil {
		t.Fatal(err)
	}
	other := *to
	other.args.Ticket = "other"
	if _, err := other.putBack(t.Context()); err == nil || len(to.readHistory().usable) > 0 || to.script(t, "cat data/file") != "present\n" {
		t.Fatalf("what was only unpacked is in use: %v", err)
	}
	for range 2 {
		if _, err := to.putBack(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	const list = `; { find . -printf '%p %M %n %U:%G %l\n'; find . -printf '%p %T@\n'; find . -type f -exec cksum {} +; } | sort`
	if want, got := from.script(t, "cd copies/2/data"+list), to.script(t, "cd data"+list); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if n, err := unix.Getxattr(to.dataDir()+"/hard", "user.a=b", nil); n != 2 {
		t.Errorf("the extended attribute has %d bytes: %v", n, err)
	}
	if got := to.script(t, "cat aside-*/file"); got != "present\n" {
		t.Errorf("aside lies %q", got)
	}

	flipped := bytes.Clone(bare)
	flipped[len(bare)/2] ^= 1
	for _, bad := range [][]byte{flipped, bare[:len(bare)/2], bare[:len(bare)-2048]} {
		if err := to.unpacks(t.Context(), bad); !errors.Is(err, archive.ErrDamaged) || exists(to.restoredPath("")) {
			t.Errorf("%d damaged bytes: %v", len(bad), err)
		}
	}
}

func TestHolesAreLeftOut(t *testing.T) {
	from, to := boardWith(t, `mkdir -p copies/1/data; echo {} >copies/1/copy.json; cd copies/1/data
put() { printf "$3" | dd of="$1" bs=1 seek="$2" conv=notrunc status=none; }
put disk 0 first; put disk 100000 near; put disk 50000000 far; put disk 3000000000 last; ln disk hard
long=$(printf 'caf\351\n%0200d' 1); put "$long" 7000000 middle; truncate -s 20M "$long" void; echo plain >z`), boardWith(t, "")
	var bare []byte
	ok(t, from.asAgent(t.Context(), (*task).pack, func(c net.Conn) { bare, _ = io.ReadAll(io.LimitReader(c, 1<<20)) }))
	ok(t, to.unpacks(t.Context(), bare))
	ok(t, os.WriteFile(to.dir+"/bare.tar", bare, 0o600))
	to.script(t, "mkdir gnu; tar -C gnu -xf bare.tar")
	want, err := mirror.Digest(t.Context(), from.dir+"/copies/1/data")
	ok(t, err)
	for _, dir := range []string{to.restoredPath("data"), to.dir + "/gnu/data"} {
		if got, err := mirror.Digest(t.Context(), dir); got != want || err != nil {
			t.Errorf("%s differs (%v): %s", dir, err, to.script(t, "ls -l "+dir))
		}
		if got := to.script(t, "cd "+dir+"; tail -c 4 hard; tail -c +7000001 caf* | head -c 6"); got != "lastmiddle" {
			t.Errorf("%s has %q", dir, got)
		}
	}
}

// TestPackOfAGenerationThatGoes: the archive must not look whole.
func TestPackOfAGenerationThatGoes(t *testing.T) {
	for _, script := range []string{"rm copies/2/copy.json; rm -r copies/2/data/empty", "mv copies/2/data data"} {
		from := boardWith(t, twoGenerations)
		var read error
		err := from.asAgent(t.Context(), (*task).pack, func(c net.Conn) {
			in := bufio.NewReader(c)
			in.Peek(1)
			from.script(t, script) // the socket holds less than the large file
			_, read = archive.ReadData(in, "wiki", nil)
		})
		if err == nil || !strings.Contains(err.Error(), "was replaced") || !errors.Is(read, archive.ErrDamaged) {
			t.Errorf("after %s the step says %v, and the reader %v", script, err, read)
		}
	}
}

func TestUnpackStaysInside(t *testing.T) {
	outside := t.TempDir()
	entry := func(kind byte, name, link string) tar.Header {
		return tar.Header{Typeflag: kind, Name: name, Linkname: link, Mode: 0o700, Uid: os.Getuid(), Gid: os.Getgid()}
	}
	top, file := entry(tar.TypeDir, "data", ""), func(name string) tar.Header { return entry(tar.TypeReg, name, "") }
	for _, entries := range [][]tar.Header{
		{},
		{entry(tar.TypeSymlink, "data", outside), file("data/x")},
		{top, file(outside + "/x")},
		{top, file("../x")},
		{top, file("data/../../x")},
		{top, file("data/../" + restoredFile)},
		{top, file(restoredFile)},
		{file("beside"), top},
		{top, entry(tar.TypeSymlink, "data/l", outside), file("data/l/x")},
		{top, entry(tar.TypeSymlink, "data/l", outside+"/x"), file("data/l")},
		{top, entry(tar.TypeSymlink, "data/l", outside), entry(tar.TypeDir, "data/l", ""), file("data/l/x")},
		{top, entry(tar.TypeLink, "data/l", "../x")},
		{top, entry(tar.TypeFifo, "data/p", "")},
	} {
		var bare bytes.Buffer
		if err := archive.WriteData(&bare, archive.DataManifest{Name: "wiki"}, func(tw archive.DataWriter) (err error) {
			for _, h := range entries {
				err = errors.Join(err, tw.WriteHeader(&h))
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		to := boardWith(t, "")
		err := to.unpacks(t.Context(), bare.Bytes())
		if left := to.script(t, fmt.Sprintf("find .. %s -mindepth 1", outside)); err == nil || left != "../wiki\n" {
			t.Errorf("%+v: %v; it leaves %s", entries, err, left)
		}
	}
}

func TestServiceTakesItsPartOfANamespacesBackup(t *testing.T) {
	from := boardWith(t, "mkdir -p copies/1/data/vault copies/1/data/stick; echo {} >copies/1/copy.json")
	from.args.Name = "ns.home"
	var bare []byte
	ok(t, from.asAgent(t.Context(), (*task).pack, func(c net.Conn) { bare, _ = io.ReadAll(c) }))
	for claim, want := range map[string]string{"vault": "vault\n", "absent": "present\n"} {
		to := boardWith(t, "mkdir -p data/present")
		to.args.Name = "ns.home.vault"
		to.script(t, "ln -s wiki ../ns.home.vault")
		to.args.Claims = []Claim{{Name: claim}}
		ok(t, to.unpacks(t.Context(), bare))
		_, err := to.putBack(t.Context())
		if got := to.script(t, "ls data"); got != want || (err == nil) != (claim == "vault") {
			t.Errorf("with the claim %s the data has %q: %v", claim, got, err)
		}
	}
}
