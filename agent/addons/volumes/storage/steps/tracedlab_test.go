//go:build e2e

package steps

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/blocktrace"
	"relevo.dev/relevo/test/scratch"
)

// card is an ext4 in an image, on a partition of a loop device.
type card struct{ image, point, options string }

func runScript(t *testing.T, script string, args ...string) {
	t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// newCard mounts a new card at a host's Root.
func newCard(t *testing.T, h Host, blockSize int, options string) card {
	c := card{image: h.Root + ".img", point: h.Root, options: options}
	runScript(t, `truncate -s 513M $1; mkfs.ext4 -q -b $3 -E offset=1048576 $1 512M; mkdir -p $2`, c.image, c.point, fmt.Sprint(blockSize))
	c.mount(t)
	t.Cleanup(func() { ok(t, unix.Unmount(c.point, unix.MNT_DETACH)) })
	return c
}

// mount has the loop device detached with the last unmount.
func (c card) mount(t *testing.T) {
	runScript(t, `d=$(losetup -fP --show $1); trap "losetup -d $d" EXIT; addpart $d 1 2048 1048576; mount -o $3 ${d}p1 $2`, c.image, c.point, c.options)
}

// cutPower ends all writes to the card, without a flush.
func (c card) cutPower() error {
	const shutdown, noLogFlush = 0x8004587d, 2
	f, err := os.Open(c.point)
	if err != nil {
		return err
	}
	defer f.Close()
	var st unix.Stat_t
	err = unix.Fstat(int(f.Fd()), &st)
	backing, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/../loop/backing_file", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil || string(backing) != c.image+"\n" {
		return fmt.Errorf("%s is not the test's own card, but on %q", c.point, backing)
	}
	return unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush)
}

// boot mounts what a power cut has left, from a copy: a lab that starts meanwhile inherits the old mount.
func (c card) boot(t *testing.T, h *Host) {
	runScript(t, `umount -l $2; cp --sparse=always $1 $1.cut; mv $1.cut $1`, c.image, c.point)
	c.mount(t)
	h.Boot += "+"
	if h.Traces != nil {
		ok(t, h.Traces.Forget("a"))
	}
}

// tracedPair is two hosts with cards, of which the first traces its writes.
type tracedPair struct {
	*pair
	onCard, secondCard card
	recheck            []string // see [Args.Recheck]
}

func newTracedPair(t *testing.T, blockSize int, options string) *tracedPair {
	p := &tracedPair{pair: newPair(t, scratch.InMemory)}
	p.onCard = newCard(t, p.on, blockSize, options)
	p.secondCard = newCard(t, p.second, 4096, "rw")
	ok(t, p.do(p.on, Make, Args{}, nil))
	tracefs, err := os.MkdirTemp("", "relevo-tracefs-") // Nothing may delete below it.
	ok(t, err)
	ok(t, unix.Mount("tracefs", tracefs, "tracefs", 0, ""))
	p.on.Traces = &blocktrace.Host{Tracefs: tracefs, Dir: p.on.Run + "/traces", ID: filepath.Base(p.on.Run)}
	t.Cleanup(func() {
		ok(t, cmp.Or(p.on.Traces.Forget("a"), p.on.Traces.Forget("b"), unix.Unmount(tracefs, unix.MNT_DETACH), os.Remove(tracefs)))
	})
	return p
}

// instances returns the first host's tracefs instances.
func (p *tracedPair) instances() []string {
	all, _ := filepath.Glob(p.on.Traces.Tracefs + "/instances/relevo-" + p.on.Traces.ID + "-*")
	return all
}

// disturb runs a script in each of them.
func (p *tracedPair) disturb(script string) {
	for _, instance := range p.instances() {
		p.sh(p.on, "volume=$PWD; cd "+instance+"; "+script)
	}
}

// tripwire calls a function when so many bytes have been read. Its error ends the stream.
type tripwire struct {
	io.ReadCloser
	left int
	trip func() error
}

func (w *tripwire) Read(b []byte) (int, error) {
	if trip := w.trip; trip != nil && w.left <= 0 {
		w.trip = nil
		if err := trip(); err != nil {
			return 0, err
		}
	}
	n, err := w.ReadCloser.Read(b[:min(len(b), 16<<10)])
	w.left -= n
	return n, err
}

// copyWith copies as for an automatic failover. It calls trip, which may be nil, after some bytes of the transfer.
func (p *tracedPair) copyWith(bytes int, trip func() error, pods ...string) (c Copy, err error) {
	p.tickets++
	args := Args{Ticket: fmt.Sprint("t", p.tickets), From: "on", Pods: pods, Trace: true, StageForFailover: true, Recheck: p.recheck}
	second := p.second
	var wire *tripwire
	second.Dial = func(ctx context.Context, host, ticket string, request io.Reader) (io.ReadCloser, error) {
		conn, err := p.second.Dial(ctx, host, ticket, request)
		wire = &tripwire{ReadCloser: conn, left: bytes, trip: trip}
		return wire, err
	}
	given := make(chan error, 1)
	go func() { given <- p.do(p.on, Give, args, &c) }()
	if err = p.do(second, Take, args, nil); wire == nil {
		p.Fatalf("the second host has not connected: %v", err)
	}
	if err := cmp.Or(err, <-given); err != nil {
		return c, err
	}
	c.At = time.Unix(int64(p.tickets)*600, 0)
	c.Transient = true
	args.Copy = &c
	return c, p.do(second, Keep, args, nil)
}

func (p *tracedPair) mustCopy(pods ...string) Copy {
	p.Helper()
	c, err := p.copyWith(0, nil, pods...)
	ok(p.T, err)
	return c
}

// differences compares the copy and data.new with the data, byte by byte.
func (p *tracedPair) differences() string {
	return p.sh(p.second, "for d in copies/*/data data.new; do diff -rq $d "+p.on.Root+"/a/data 2>&1 || true; done")
}
