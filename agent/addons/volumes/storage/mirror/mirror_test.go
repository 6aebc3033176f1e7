package mirror

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/test/scratch"
)

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// hooks is a Pauser that lets a test write just before the pause.
type hooks struct {
	before func()
	result error
	read   []string
}

func (h *hooks) Pause(context.Context) error {
	if h.before != nil {
		h.before()
	}
	return nil
}

func (h *hooks) Resume(read map[uint64]string) error {
	for _, path := range read {
		h.read = append(h.read, path)
	}
	return h.result
}

// tap shows a test what the sender writes.
type tap struct {
	net.Conn
	see func([]byte)
}

func (t tap) Write(p []byte) (int, error) {
	if t.see != nil {
		t.see(p)
	}
	return t.Conn.Write(p)
}

type pair struct {
	source string
	Target
	tracker Tracker
	mountID string
	see     func([]byte)
}

func newPair(t testing.TB, dir string) *pair {
	p := &pair{source: dir + "/source", Dir: dir + "/mirror"}
	ok(t, errors.Join(os.Mkdir(p.source, 0o750), os.Mkdir(p.Dir, 0o700)))
	return p
}

func (p *pair) transfer(ctx context.Context, pauser Pauser) (sent Sent, err error) {
	here, there := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer there.Close()
		sent, err = Send(ctx, tap{there, p.see}, Source{Dir: p.source, MountID: p.mountID, Pauser: pauser, Tracker: p.tracker})
	}()
	got, errReceive := Receive(ctx, here, p.Target)
	here.Close()
	<-done
	p.Stamps = got.Stamps
	if got.Consistent && err != nil {
		return sent, errors.New("the receiver takes a failed transfer as consistent")
	}
	return sent, errors.Join(errReceive, err)
}

// describe lists all that a mirror has to keep, without the code under test.
func describe(t testing.TB, dir string) string {
	var b strings.Builder
	firstName := map[uint64]string{}
	ok(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(path, &st)); err != nil || e.Type() == fs.ModeNamedPipe {
			return err
		}
		name := strings.TrimPrefix(path, dir)
		fmt.Fprintf(&b, "\n%q %o %d:%d ", name, st.Mode, st.Uid, st.Gid)
		if target, err := os.Readlink(path); err == nil {
			fmt.Fprint(&b, target, st.Mtim)
			return nil
		}
		if firstName[st.Ino] == "" {
			firstName[st.Ino] = name
		}
		content, _ := os.ReadFile(path) // A directory has none.
		value := make([]byte, 16)
		n, _ := unix.Getxattr(path, "user.tag", value)
		fmt.Fprintf(&b, "%v %d %x %q %q", st.Mtim, len(content), crc32.ChecksumIEEE(content), value[:max(0, n)], firstName[st.Ino])
		return nil
	}))
	return b.String()
}

// scramble makes random changes. Those that the tree does not allow fail, which is of no matter.
func scramble(r *rand.Rand, dir string) {
	path := func() string {
		path := dir
		for range 1 + r.IntN(5)/2 {
			path += "/" + []string{"a", "b", "c", "caf\xe9\n"}[r.IntN(4)]
		}
		return path
	}
	size := func() int64 { return r.Int64N([]int64{10, 3 * pageSize, 3 * chunkSize}[r.IntN(3)]) }
	for range 14 {
		switch p := path(); r.IntN(18) {
		default:
			if f, err := os.OpenFile(p, os.O_WRONLY|os.O_CREATE|unix.O_NONBLOCK, 0o640); err == nil {
				f.WriteAt(bytes.Repeat([]byte{byte(r.IntN(4))}, int(size())), size())
				f.Close()
				os.Chtimes(p, time.Time{}, time.Unix(1e9, 0)) // The modification time tells nothing.
			}
		case 0, 1, 2:
			os.MkdirAll(p, 0o750)
		case 3:
			if _, err := os.Lstat(p); err == nil { // RemoveAll blocks below a pipe.
				os.RemoveAll(p)
			}
		case 4, 12, 13:
			unix.Rename(p, path())
		case 5, 6:
			if info, err := os.Lstat(p); err == nil && info.Mode().IsRegular() {
				other := path()
				os.Remove(other)
				os.Link(p, other)
			}
		case 7:
			os.Remove(p)
			os.Symlink([]string{"a", "b/c"}[r.IntN(2)], p)
		case 8:
			os.Truncate(p, size())
		case 9:
			os.Lchown(p, r.IntN(3), 70000)
			unix.Chmod(p, 0o2700|r.Uint32N(0o100))
		case 10:
			if unix.Removexattr(p, "user.tag") != nil {
				unix.Setxattr(p, "user.tag", fmt.Append(nil, r.IntN(99)), 0)
			}
		case 11:
			if info, err := os.Lstat(p); err == nil && info.Mode().IsRegular() { // ends a hard link, or leaves a pipe
				content, _ := os.ReadFile(p)
				os.Remove(p)
				if r.IntN(4) == 0 {
					unix.Mkfifo(p, 0o600)
					continue
				}
				os.WriteFile(p, content, info.Mode())
				os.Chtimes(p, time.Time{}, info.ModTime())
			}
		}
	}
}

var errPowerCut = errors.New("power cut")

func cutAfter(changes int, f func() error) error {
	was := powerCutHook
	defer func() { powerCutHook = was }()
	powerCutHook = func() error {
		if changes--; changes < 0 {
			return errPowerCut
		}
		return nil
	}
	if err := f(); !errors.Is(err, errPowerCut) {
		return err
	}
	return nil
}

// TestHistory changes a tree at random and interrupts transfers and rollbacks. Every earlier state must come back.
func TestHistory(t *testing.T) {
	for seed := range scratch.Seeds(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			ctx, dir, r := t.Context(), scratch.InMemory(t), rand.New(rand.NewPCG(seed, 0))
			p := newPair(t, dir)
			transfer := func() error {
				_, err := p.transfer(ctx, &hooks{before: func() { scramble(r, p.source) }})
				return err
			}
			equal := func(what, dir, want string) {
				t.Helper()
				if got := describe(t, dir); got != want {
					t.Fatalf("%s:%s\nwant:%s", what, got, want)
				}
			}
			var states, undos []string // the newest first
			for n := range 6 {
				p.Undo = fmt.Sprint(dir, "/undo", n)
				states, undos = slices.Insert(states, 0, describe(t, p.Dir)), slices.Insert(undos, 0, p.Undo)
				scramble(r, p.source)
				if r.IntN(2) == 0 {
					ok(t, cutAfter(r.IntN(20), transfer))
					ok(t, Restore(ctx, dir+"/restored", p.Dir, p.Undo))
					equal("after an interrupted transfer", dir+"/restored", states[0])
				}
				ok(t, transfer())
				equal("the mirror", p.Dir, describe(t, p.source))
			}
			for i, want := range states {
				ok(t, Restore(ctx, dir+"/restored", p.Dir, undos[:i+1]...))
				equal(fmt.Sprint("restored through ", i+1, " logs"), dir+"/restored", want)
			}
			for i, want := range states {
				ok(t, cutAfter(r.IntN(20), func() error { return RollBack(ctx, p.Dir, undos[i]) }))
				ok(t, RollBack(ctx, p.Dir, undos[i]))
				equal(fmt.Sprint("rolled back through ", i+1, " logs"), p.Dir, want)
			}
		})
	}
}

// A second write to a mapped page changes no time of the file.
func TestWritesThroughMmap(t *testing.T) {
	p := newPair(t, scratch.OnDisk(t))
	f, err := os.Create(p.source + "/db")
	ok(t, err)
	defer f.Close()
	ok(t, f.Truncate(1<<20))
	mapped, err := unix.Mmap(int(f.Fd()), 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	ok(t, err)
	defer unix.Munmap(mapped)
	write := func() { mapped[5000]++ }
	for _, before := range []func(){write, nil, write, nil} {
		write()
		sent, err := p.transfer(t.Context(), &hooks{before: before})
		ok(t, err)
		if got, _ := os.ReadFile(p.Dir + "/db"); !bytes.Equal(got, mapped) {
			t.Fatal("the mirror lacks a write")
		}
		write()
		now, err := Measure(t.Context(), p.source)
		ok(t, err)
		if sent.Settled != (before == nil) || sent.Settled && now.Version == sent.Version {
			t.Fatalf("a later write would go unnoticed: sent %+v, now %+v", sent, now)
		}
	}
}

func TestOnlyChangesTravel(t *testing.T) {
	dir := scratch.InMemory(t)
	p := newPair(t, dir)
	content := bytes.Repeat([]byte("data"), 1<<20)
	ok(t, errors.Join(os.WriteFile(p.source+"/db", content, 0o600), os.WriteFile(p.source+"/photo", content, 0o600), os.Truncate(p.source+"/photo", 64<<20)))
	_, err := p.transfer(t.Context(), nil)
	ok(t, err)
	if s, err := Measure(t.Context(), p.Dir); err != nil || s.Size > 9<<20 {
		t.Errorf("a hole was filled: %+v, %v", s, err)
	}

	sent := 0
	p.Undo, p.see = dir+"/undo", func(b []byte) { sent += len(b) }
	change := func() {
		content[sent]++
		ok(t, os.WriteFile(p.source+"/db", content, 0o600))
	}
	change()
	pause := &hooks{before: change}
	_, err = p.transfer(t.Context(), pause)
	ok(t, err)
	undo, err := Measure(t.Context(), p.Undo)
	ok(t, err)
	if sent > 3*pageSize || undo.Bytes > 3*pageSize || !slices.Equal(pause.read, []string{"db"}) {
		t.Errorf("for two pages, %d bytes were sent and %d saved, and the pause read %q", sent, undo.Bytes, pause.read)
	}

	p.Undo, p.Stamps = dir+"/unused", nil
	_, err = p.transfer(t.Context(), nil)
	ok(t, err)
	if n, err := Batches(p.Undo); n != 0 || err != nil {
		t.Errorf("a comparison of equal trees wrote %d batches: %v", n, err)
	}

	log, err := os.ReadFile(dir + "/undo/1")
	ok(t, err)
	compressed := log
	in, err := gzip.NewReader(bytes.NewReader(compressed))
	ok(t, err)
	log, err = io.ReadAll(in) // as older releases have it
	ok(t, errors.Join(err, os.WriteFile(dir+"/undo/1", log, 0o600), Restore(t.Context(), dir+"/restored", p.Dir, dir+"/undo")))
	for _, damaged := range [][]byte{compressed[:len(compressed)/2], log[:len(log)-headerSize-crc32.Size], bytes.Replace(log, []byte("data"), []byte("date"), 1)} {
		ok(t, os.WriteFile(dir+"/undo/1", damaged, 0o600))
		if Restore(t.Context(), dir+"/restored", p.Dir, dir+"/undo") == nil {
			t.Error("a damaged undo log was accepted")
		}
	}
}

func TestPauseThatDoesNotHold(t *testing.T) {
	p := newPair(t, scratch.InMemory(t))
	if _, err := p.transfer(t.Context(), &hooks{result: io.ErrNoProgress}); !errors.Is(err, io.ErrNoProgress) || p.Stamps == nil {
		t.Errorf("got %v and the stamps %x", err, p.Stamps)
	}
	ok(t, os.WriteFile(p.source+"/z", nil, 0o600))
	p.see = func([]byte) { os.WriteFile(p.source+"/z", []byte("written"), 0o600) }
	// The sender asks for the checksums of this large file in the middle of the pause.
	_, err := p.transfer(t.Context(), &hooks{before: func() {
		ok(t, errors.Join(os.WriteFile(p.source+"/a", nil, 0o600), os.Truncate(p.source+"/a", pausedBuffer)))
	}})
	if !errors.Is(err, ErrTorn) || !strings.Contains(err.Error(), "source/z") {
		t.Errorf("got %v", err)
	}
}

func FuzzReceive(f *testing.F) {
	f.Add([]byte("d\x01\x00\x00f\x03\x09\x00b\x03\x01\x01a\x03\x00\x07p\x00\x00\x00h\x02\x00\x03s\x01\x00\x04p\x00\x00\x00f\x03\x01\x00"))
	f.Add([]byte("d\x02\x00\x00r\x03\x00\x02r\x02\x00\x05"))
	texts := []string{".", "a", "b", "a/b", "..", "../outside", "a\x00b", string(Attrs{Mode: 0o700, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}.encode())}
	f.Fuzz(func(t *testing.T, script []byte) {
		decodeAttrs(script)
		var stream []byte
		for s := script; len(s) >= 4; s = s[4:] {
			stream = record{kind(s[0]), texts[s[1]%8], int64(int8(s[2])), []byte(texts[s[3]%8])}.appendTo(stream)
		}
		dir := scratch.InMemory(t)
		ok(t, os.Mkdir(dir+"/mirror", 0o700))
		Receive(t.Context(), struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(append(stream, script...)), io.Discard}, Target{Dir: dir + "/mirror", Undo: dir + "/undo"})
		if entries, _ := os.ReadDir(dir); len(entries) != 2 {
			t.Errorf("beside the mirror and its log there is %v", entries)
		}
	})
}

// TestMergedHistory merges and compacts logs, with power cuts. The states before and after them must come back.
func TestMergedHistory(t *testing.T) {
	for seed := range scratch.Seeds(24) {
		ctx, dir, r := t.Context(), scratch.InMemory(t), rand.New(rand.NewPCG(seed, 1))
		p := newPair(t, dir)
		var states []string
		for n := range 8 {
			p.Undo, states = fmt.Sprint(dir, "/undo", n), append(states, describe(t, p.Dir))
			scramble(r, p.source)
			_, err := p.transfer(ctx, nil)
			ok(t, err)
			if n > 2 {
				merge := func() error { return Merge(dir+"/undo2", p.Undo) }
				ok(t, errors.Join(cutAfter(r.IntN(6), merge), merge()))
			}
		}
		for _, changes := range []int{0, r.IntN(6), 1 << 30} {
			ok(t, cutAfter(changes, func() error { return Compact(ctx, dir+"/undo2") }))
			for n, undos := range map[int][]string{2: {dir + "/undo2"}, 1: {dir + "/undo2", dir + "/undo1"}} {
				ok(t, Restore(ctx, dir+"/restored", p.Dir, undos...))
				if got := describe(t, dir+"/restored"); got != states[n] {
					t.Fatalf("seed %d, state %d after %d changes:%s\nwant:%s", seed, n, changes, got, states[n])
				}
			}
		}
	}
}

func TestCompactFreesWhatCameAndWent(t *testing.T) {
	ctx, dir := t.Context(), scratch.InMemory(t)
	p := newPair(t, dir)
	const size = 1 << 20
	for n := range 12 {
		p.Undo = fmt.Sprint(dir, "/undo", n)
		content := make([]byte, size)
		rand.NewChaCha8([32]byte{byte(n)}).Read(content)
		ok(t, errors.Join(os.WriteFile(p.source+"/table", content, 0o600), os.RemoveAll(fmt.Sprint(p.source, "/log", n-1)), os.WriteFile(fmt.Sprint(p.source, "/log", n), content, 0o600)))
		_, err := p.transfer(ctx, nil)
		if ok(t, err); n > 1 {
			ok(t, Merge(dir+"/undo1", p.Undo))
		}
	}
	ok(t, Compact(ctx, dir+"/undo1"))
	if s, _ := Measure(ctx, dir+"/undo1"); s.Bytes < 2*size || s.Bytes > 3*size {
		t.Errorf("the log has %d bytes, and needs those of the first table and the first log", s.Bytes)
	}
}
