package kubeadm

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"relevo.dev/relevo/systemd"
)

// board is a host with manifests, a kubelet that notes what it is told, and processes of this machine that
// look as if they ran in pods.
type board struct {
	*Pods
	t *testing.T

	mu  sync.Mutex
	did []string
}

func newBoard(t *testing.T, manifests ...string) *board {
	b := &board{t: t}
	root := t.TempDir()
	b.Pods = &Pods{Dir: filepath.Join(root, "kubernetes"), Mark: filepath.Join(root, "mark"), Proc: filepath.Join(root, "proc"), Kubelet: b, Log: slog.New(slog.DiscardHandler)}
	for _, dir := range []string{filepath.Join(b.Dir, "manifests"), filepath.Join(b.Proc, "self/ns")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	b.link("self", "net:[1]")
	for _, m := range manifests {
		b.write(filepath.Join("manifests", m), "x")
	}
	return b
}

func (b *board) write(path, text string) {
	if err := os.WriteFile(filepath.Join(b.Dir, path), []byte(text), 0o600); err != nil {
		b.t.Fatal(err)
	}
}

func (b *board) link(process, network string) {
	if err := os.Symlink(network, filepath.Join(b.Proc, process, "ns/net")); err != nil {
		b.t.Fatal(err)
	}
}

func (b *board) note(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.did = append(b.did, fmt.Sprintf(format, args...))
}

func (b *board) noted() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.did, ", ")
}

func (b *board) manifests() string {
	all, err := os.ReadDir(filepath.Join(b.Dir, "manifests"))
	if err != nil {
		b.t.Fatal(err)
	}
	var out []string
	for _, e := range all {
		out = append(out, e.Name())
	}
	return strings.Join(out, " ")
}

func (b *board) State(context.Context, string) (systemd.State, error) { return systemd.State{}, nil }
func (b *board) Start(context.Context, string) error                  { b.note("kubelet starts"); return nil }
func (b *board) Stop(context.Context, string) error                   { b.note("kubelet stops"); return nil }
func (b *board) Kill(context.Context, string) error                   { b.note("kubelet killed"); return nil }

// runs starts a process. script is run by a shell that is called program.
func (b *board) runs(program, cgroup, network, script string) *exec.Cmd {
	c := exec.Command("/bin/sh", "-c", script)
	c.Args[0] = program
	in, err := c.StdinPipe() // the script waits on it
	if err != nil {
		b.t.Fatal(err)
	}
	out, err := c.StdoutPipe()
	if err != nil {
		b.t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		b.t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil { // its traps are set
		b.t.Fatal(err)
	}
	pid := fmt.Sprint(c.Process.Pid)
	dir := filepath.Join(b.Proc, pid)
	if err := os.MkdirAll(filepath.Join(dir, "ns"), 0o755); err != nil {
		b.t.Fatal(err)
	}
	b.link(pid, network)
	for name, text := range map[string]string{"cmdline": program + "\x00--x\x00", "cgroup": "0::" + cgroup + "\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			b.t.Fatal(err)
		}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := c.Wait()
		b.note("%s ends: %v", filepath.Base(program), err)
		os.RemoveAll(dir)
	}()
	b.t.Cleanup(func() { in.Close(); _ = c.Process.Kill(); <-done })
	return c
}

const (
	inPod    = "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podf0.slice/cri-containerd-a.scope"
	obedient = "trap 'exit 3' TERM; echo; read x"
	deaf     = "trap '' TERM; echo; read x"
)

const all, hidden = "etcd.yaml kube-apiserver.yaml kube-controller-manager.yaml kube-scheduler.yaml", ".etcd.yaml .kube-apiserver.yaml .kube-controller-manager.yaml .kube-scheduler.yaml"

// TestRun lets the control plane run and ends it: etcd last, and while no kubelet can start anything again.
func TestRun(t *testing.T) {
	b := newBoard(t, strings.Fields(hidden)...)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	ready := make(chan struct{})
	go func() { ended <- b.Run(ctx, func() { close(ready) }) }()
	<-ready
	if got := b.manifests(); got != all {
		t.Errorf("the kubelet sees %s", got)
	}
	if err := b.Guard(); err != nil || b.manifests() != all {
		t.Errorf("a kubelet that starts meanwhile sees %s (%v)", b.manifests(), err)
	}
	b.runs("/usr/local/bin/etcd", inPod, "net:[1]", obedient)
	b.runs("kube-apiserver", inPod, "net:[1]", obedient)
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	if got, want := b.noted(), "kubelet starts, kubelet killed, kube-apiserver ends: exit status 3, etcd ends: exit status 3, kubelet starts"; got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
	if got := b.manifests(); got != hidden {
		t.Errorf("the kubelet sees %s", got)
	}
	if _, err := os.Stat(b.Mark); err == nil {
		t.Error("the mark is still there")
	}
}

// TestKill ends processes that do not obey, and no others.
func TestKill(t *testing.T) {
	b := newBoard(t, strings.Fields(all)...)
	b.write("manifests/kube-vip.yaml", "x")
	b.runs("etcd", inPod, "net:[1]", deaf)
	b.runs("kube-apiserver", inPod, "net:[1]", deaf)
	others := []*exec.Cmd{
		b.runs("etcd", "/system.slice/etcd.service", "net:[1]", obedient),    // somebody's own
		b.runs("kube-apiserver", inPod, "net:[2]", obedient),                 // of a cluster in this cluster
		b.runs("/usr/bin/something", inPod, "net:[1]", obedient),             // of another pod
		b.runs("kube-apiserver-proxy", inPod, "net:[1]", "echo; read x"),     // called alike
		b.runs("kube-scheduler", "/user.slice/a.scope", "net:[1]", obedient), // of a person
	}
	if err := b.Pods.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := b.noted(); !strings.HasPrefix(got, "kubelet killed, ") || !strings.HasSuffix(got, ", kubelet starts") || strings.Count(got, "ends: signal: killed") != 2 || strings.Count(got, "ends") != 2 {
		t.Errorf("%s", got)
	}
	if got := b.manifests(); got != hidden+" kube-vip.yaml" {
		t.Errorf("the kubelet sees %s", got)
	}
	for _, o := range others {
		if o.ProcessState != nil {
			t.Errorf("%s was ended, too", o.Args[0])
		}
	}
	// A second time there is nothing to do, and the kubelet is left alone.
	before := b.noted()
	if err := b.Pods.Kill(t.Context()); err != nil || b.noted() != before {
		t.Errorf("%s (%v)", b.noted(), err)
	}
}

// TestKillOnDyingCard: the control plane ends although its manifests cannot be renamed, and no kubelet starts
// that would see them.
func TestKillOnDyingCard(t *testing.T) {
	for name, end := range map[string]func(*Pods, context.Context) error{"Kill": (*Pods).Kill, "Enforce": (*Pods).Enforce} {
		b := newBoard(t, strings.Fields(all)...)
		if err := os.Mkdir(Hidden(Manifest(b.Dir, etcd)), 0o700); err != nil { // stops root, too
			t.Fatal(err)
		}
		b.runs("kube-apiserver", inPod, "net:[1]", deaf)
		if err := end(b.Pods, t.Context()); err == nil || b.noted() != "kubelet killed, kube-apiserver ends: signal: killed" {
			t.Errorf("%s: %q (%v)", name, b.noted(), err)
		}
	}
}

// TestKillGivesUp: what cannot be ended is not said to have ended.
func TestKillGivesUp(t *testing.T) {
	b := newBoard(t, strings.Fields(all)...)
	c := b.runs("etcd", inPod, "net:[1]", obedient)
	other := filepath.Join(b.Proc, "999999999") // no such process can be killed, and it stays in /proc
	if err := os.CopyFS(other, os.DirFS(filepath.Join(b.Proc, fmt.Sprint(c.Process.Pid)))); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*pollInterval)
	defer cancel()
	if err := b.Pods.Kill(ctx); err == nil {
		t.Errorf("it returned: %s", b.noted())
	}
}

// TestNewerManifest: what kubeadm has written while relevo held another version back is the newer one.
func TestNewerManifest(t *testing.T) {
	b := newBoard(t, append(strings.Fields(hidden), "etcd.yaml")...)
	b.write("manifests/etcd.yaml", "new")
	if err := b.showManifests(); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(Manifest(b.Dir, etcd)); err != nil || string(text) != "new" || b.manifests() != all {
		t.Errorf("%q %v: %s", text, err, b.manifests())
	}
	b.write("manifests/etcd.yaml", "newer")
	if err := b.hideManifests(); err != nil || b.manifests() != hidden {
		t.Errorf("%v: %s", err, b.manifests())
	}
	if text, _ := os.ReadFile(Hidden(Manifest(b.Dir, etcd))); string(text) != "newer" {
		t.Errorf("%q was kept", text)
	}
}

// TestGuard: a kubelet that starts without the lease finds no control plane, and the API of the master.
func TestGuard(t *testing.T) {
	for name, c := range map[string]struct{ admin, kubelet, want string }{
		"kubeadm's own":         {"10.0.0.100", "10.0.0.1", "10.0.0.100"},
		"the master's already":  {"10.0.0.100", "10.0.0.100", "10.0.0.100"},
		"no common address":     {"10.0.0.1", "10.0.0.1", "10.0.0.1"},
		"somebody's proxy":      {"10.0.0.100", "127.0.0.1", "127.0.0.1"},
		"never a master":        {"", "10.0.0.1", "10.0.0.1"},
		"admin.conf was copied": {"10.0.0.100", "10.0.0.1", "10.0.0.1"},
	} {
		b := newBoard(t, strings.Fields(all)...)
		file := func(server string) string {
			return "clusters:\n- cluster:\n    server: https://" + server + ":6443\n  name: kubernetes\n"
		}
		if c.admin != "" {
			b.write("admin.conf", file(c.admin))
		}
		if name != "admin.conf was copied" {
			b.write("controller-manager.conf", file("10.0.0.1"))
		}
		b.write("kubelet.conf", file(c.kubelet))
		if err := b.Guard(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		text, err := os.ReadFile(filepath.Join(b.Dir, "kubelet.conf"))
		if err != nil || string(text) != file(c.want) || b.manifests() != hidden {
			t.Errorf("%s: %v\n%s%s", name, err, text, b.manifests())
		}
	}
}

// TestGuardOfNewNode: a kubelet that has not joined yet has no kubeconfig, and must start to get one.
func TestGuardOfNewNode(t *testing.T) {
	b := newBoard(t)
	b.write("admin.conf", "server: https://10.0.0.100:6443\n")
	b.write("controller-manager.conf", "server: https://10.0.0.1:6443\n")
	if err := b.Guard(); err != nil {
		t.Error(err)
	}
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"spec: {containers: [{name: etcd, image: 'r:5000/etcd:3.6.5-0@sha256:ab', command: [etcd, --name=a, -x, y, '--name', b]}]}": "3.6.5-0 b y",
		"\ufeffspec:\r\n  containers:\r\n  - name: etcd\r\n    image: r:5000/etcd\r\n    args: [--name, b]\r\n":                     " b ",
		"spec: {containers: [{name: other}]}": "it has no container etcd",
		"spec: 3":                             "it is no manifest: line 1: cannot unmarshal !!int `3`",
		"":                                    "it has no container etcd",
		"a: b: c":                             "it is no manifest: yaml: mapping values are not allowed in this context",
	} {
		p, err := Parse([]byte(text), etcd)
		got := p.Version() + " " + p.Flag("name") + " " + p.Flag("x")
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

// TestRunLosesPatience: an API server that waits for its clients is killed. Nobody else would do that after
// `systemctl restart`.
func TestRunLosesPatience(t *testing.T) {
	b := newBoard(t, strings.Fields(all)...)
	ctx, stop := context.WithCancel(t.Context())
	b.runs("kube-apiserver", inPod, "net:[1]", deaf)
	stop()
	if err := b.Run(ctx, func() {}); err != nil || !strings.Contains(b.noted(), "kube-apiserver ends: signal: killed") {
		t.Errorf("%s (%v)", b.noted(), err)
	}
}

// TestCommands: a rehearsal runs the master's programs with this host's name and address.
func TestCommands(t *testing.T) {
	manifests := map[string]string{
		"etcd":           "spec: {containers: [{name: etcd, image: e:1, command: [etcd, --name=pi1, '--initial-advertise-peer-urls=https://10.0.0.1:2380']}]}",
		"kube-apiserver": "spec: {containers: [{name: kube-apiserver, image: a:1, command: [kube-apiserver, --advertise-address=10.0.0.1]}]}",
	}
	read := func(path string) ([]byte, error) {
		text, has := manifests[strings.TrimSuffix(filepath.Base(path), ".yaml")]
		if !has {
			return nil, os.ErrNotExist
		}
		return []byte(text), nil
	}
	own := Board{"pi2", netip.MustParseAddr("10.0.0.22")}
	got, err := Commands(read, own)
	if want := "[{e:1 [etcd --name=pi2 --initial-advertise-peer-urls=https://10.0.0.22:2380] [] []} {a:1 [kube-apiserver --advertise-address=10.0.0.22] [] []}]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("%v, %v", got, err)
	}
	manifests["kube-apiserver"] = "spec: {containers: [{name: kube-apiserver}]}"
	if _, err := Commands(read, own); err == nil || !strings.Contains(err.Error(), "it has no command") {
		t.Error(err)
	}
	manifests["etcd"] = "spec: {containers: [{name: etcd, command: [etcd]}]}"
	if _, err := Commands(read, own); err == nil || !strings.Contains(err.Error(), "whose it is") {
		t.Error(err)
	}
}

// TestEnforce: a control plane that somebody starts on a standby ends, and that of a master goes on.
func TestEnforce(t *testing.T) {
	b := newBoard(t, strings.Fields(all)...)
	b.runs("etcd", inPod, "net:[1]", deaf)
	if err := os.WriteFile(b.Mark, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := b.Enforce(t.Context()); err != nil || b.noted() != "" || b.manifests() != all {
		t.Errorf("on the master: %s, %s (%v)", b.noted(), b.manifests(), err)
	}
	if err := os.Remove(b.Mark); err != nil {
		t.Fatal(err)
	}
	if err := b.Enforce(t.Context()); err != nil || b.noted() != "kubelet killed, etcd ends: signal: killed, kubelet starts" || b.manifests() != hidden {
		t.Errorf("on a standby: %s, %s (%v)", b.noted(), b.manifests(), err)
	}
	before := b.noted()
	if err := b.Enforce(t.Context()); err != nil || b.noted() != before {
		t.Errorf("with nothing to do: %s (%v)", b.noted(), err)
	}
}
