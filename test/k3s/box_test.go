//go:build e2e

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"

	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// box looks like a separate machine to k3s. It has the files of this machine, keeps its writes in
// memory, and has a network with one address and no way out.
type box struct {
	t      *testing.T
	pid    string
	root   string // its root directory as this process sees it
	binary string // that the tests run, in the box
	old    bool   // the program is k3s v1.21, not a later release
}

const boxIP = "10.77.9.1"

// boxScript creates the box in new namespaces, and keeps it as long as its stdin is open. $1 is
// an empty directory.
const boxScript = `set -e
mount --make-rprivate /
mount -t tmpfs box "$1"
mkdir "$1/upper" "$1/work" "$1/root"
mount -t overlay box -o lowerdir=/,upperdir="$1/upper",workdir="$1/work" "$1/root"
mount --rbind /dev "$1/root/dev"
mount --rbind /sys "$1/root/sys"
mount -t proc proc "$1/root/proc"
mount --bind -o ro "$1/root/proc/sys" "$1/root/proc/sys" # k3s must not tune this machine
mount -t tmpfs run "$1/root/run"
rm -rf "$1/root/etc/rancher" "$1/root/var/lib/rancher" "$1/root/usr/local/bin/k3s"
rm -f "$1/root/etc/resolv.conf"; echo nameserver 10.77.9.254 >"$1/root/etc/resolv.conf"
ip link set lo up
ip link add eth0 type veth peer name away
ip link set away up
ip address add ` + boxIP + `/24 dev eth0
ip link set eth0 up
ip route add default via 10.77.9.254
exec chroot "$1/root" sh -c 'echo ready; exec cat'`

// newBox returns a box with program installed as k3s.
func newBox(t *testing.T, program string) *box {
	t.Helper()
	c := exec.Command("unshare", "--mount", "--net", "--", "sh", "-c", boxScript, "box", t.TempDir())
	in, err := c.StdinPipe()
	ok(t, err)
	out, err := c.StdoutPipe()
	ok(t, err)
	var said bytes.Buffer
	c.Stderr = &said
	ok(t, c.Start())
	t.Cleanup(func() {
		killAll(c.Process.Pid)
		in.Close()
		if err := c.Wait(); err != nil {
			t.Errorf("the end of the box: %v", err)
		}
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Fatalf("no box: %q, %v: %s", line, err, said.Bytes())
	}
	b := &box{t: t, pid: strconv.Itoa(c.Process.Pid), binary: hosts.K3sProgram}
	b.root = "/proc/" + b.pid + "/root"
	ok(t, os.Symlink(program, b.root+"/usr/local/bin/k3s"))
	text, code := b.run(nil, "--version")
	if code != 0 || !strings.HasPrefix(text, "k3s version v1.") {
		t.Fatalf("k3s --version ends with status %d: %s", code, text)
	}
	t.Logf("%s", text)
	b.old = strings.HasPrefix(text, "k3s version v1.21.")
	return b
}

// killAll kills everything in the box but its first process: pods outlive k3s.
func killAll(first int) {
	box, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", first))
	all, _ := filepath.Glob("/proc/[0-9]*/ns/mnt")
	for _, p := range all {
		pid, _ := strconv.Atoi(strings.Split(p, "/")[2])
		if ns, err := os.Readlink(p); err == nil && ns == box && pid != first {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// path returns the path of a file in the box.
func (b *box) path(p string) string { return filepath.Join(b.root, p) }

func (b *box) write(path, text string) {
	b.t.Helper()
	ok(b.t, os.MkdirAll(filepath.Dir(b.path(path)), 0o755))
	ok(b.t, os.WriteFile(b.path(path), []byte(text), 0o600))
}

func (b *box) read(path string) string {
	b.t.Helper()
	text, err := os.ReadFile(b.path(path))
	ok(b.t, err)
	return string(text)
}

// command runs k3s in the box.
func (b *box) command(ctx context.Context, env []string, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, "nsenter", append([]string{"--target=" + b.pid, "--mount", "--net", "--root", "--wd", "--", b.binary}, args...)...)
	c.Env = append([]string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root"}, env...)
	c.WaitDelay = 2 * time.Second
	return c
}

// run runs a command that ends by itself.
func (b *box) run(env []string, args ...string) (said string, status int) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Minute)
	defer cancel()
	out, err := b.command(ctx, env, args...).CombinedOutput()
	var exit *exec.ExitError
	if ctx.Err() != nil || err != nil && !errors.As(err, &exit) {
		b.t.Fatalf("k3s %v: %v, %v\n%s", args, err, ctx.Err(), tail(string(out)))
	}
	if exit != nil {
		status = exit.ExitCode()
	}
	return string(out), status
}

// process is a command that runs until it is ended.
type process struct {
	b    *box
	cmd  *exec.Cmd
	mu   sync.Mutex
	text bytes.Buffer
	done chan struct{}
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func (b *box) start(env []string, args ...string) *process {
	b.t.Helper()
	p := &process{b: b, cmd: b.command(context.Background(), env, args...), done: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = p, p
	ok(b.t, p.cmd.Start())
	go func() { defer close(p.done); _ = p.cmd.Wait() }() // end returns its status
	b.t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		<-p.done
		if b.t.Failed() {
			b.t.Logf("k3s %v said at the end:\n%s", args, tail(p.output()))
		}
	})
	return p
}

// server starts a server without a node on the existing data, and waits until it reports to
// systemd that it is ready.
func (b *box) server(env []string, args ...string) *process {
	b.t.Helper()
	const sock = "/run/notify"
	_ = os.Remove(b.path(sock))
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: b.path(sock), Net: "unixgram"})
	ok(b.t, err)
	defer l.Close()
	p := b.start(append(env, "NOTIFY_SOCKET="+sock), append([]string{"server", "--disable-agent"}, args...)...)
	ready := make(chan error, 1)
	go func() {
		buf := make([]byte, 4096)
		for {
			n, err := l.Read(buf)
			if err != nil || bytes.Contains(buf[:n], []byte("READY=1")) {
				ready <- err
				return
			}
		}
	}()
	select {
	case err := <-ready:
		ok(b.t, err)
	case <-p.done:
		b.t.Fatalf("k3s server %v ends: %v\n%s", args, p.cmd.ProcessState, tail(p.output()))
	case <-time.After(3 * time.Minute):
		b.t.Fatalf("k3s server %v is not ready after 3 minutes:\n%s", args, tail(p.output()))
	}
	return p
}

// waitOutput waits until the process has printed a text.
func (p *process) waitOutput(what string) {
	p.b.t.Helper()
	ctx, cancel := context.WithTimeout(p.b.t.Context(), time.Minute)
	defer cancel()
	ok(p.b.t, hosts.Until(ctx, "k3s to say "+what, func(context.Context) error {
		select {
		case <-p.done:
			if !strings.Contains(p.output(), what) {
				p.b.t.Fatalf("it ended: %v\n%s", p.cmd.ProcessState, tail(p.output()))
			}
		default:
		}
		if !strings.Contains(p.output(), what) {
			return errors.New("it said " + tail(p.output()))
		}
		return nil
	}))
}

// end asks the process to stop, as systemd does, and returns its exit status.
func (p *process) end() int {
	p.b.t.Helper()
	ok(p.b.t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.done:
	case <-time.After(time.Minute):
		p.b.t.Fatalf("k3s goes on for a minute after SIGTERM:\n%s", tail(p.output()))
	}
	return p.cmd.ProcessState.ExitCode()
}

// tail returns the end of a text.
func tail(s string) string { return s[max(0, len(s)-1500):] }

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
