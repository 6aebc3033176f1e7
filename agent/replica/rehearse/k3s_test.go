package rehearse

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

// serveK3s imitates a k3s server and checks that it has what k3s needs.
func serveK3s(addr string, args []string) {
	fail := func(format string, a ...any) {
		fmt.Fprintf(os.Stderr, format+"\n", a...)
		os.Exit(1)
	}
	i := slices.IndexFunc(args, func(a string) bool { return strings.HasPrefix(a, "--data-dir=") })
	if i < 0 || !slices.Contains(args, "--disable-agent") {
		fail("%q would touch the host", args)
	}
	dir := strings.TrimPrefix(args[i], "--data-dir=")
	config, err := os.ReadFile(filepath.Join(dir, "server/cred/admin.kubeconfig"))
	if err != nil || !strings.Contains(string(config), "authority: "+dir+"/server/tls/ca.crt") {
		fail("the kubeconfig leads elsewhere: %s, %v", config, err)
	}
	for _, name := range []string{"token", "cred/admin.kubeconfig"} {
		if st, err := os.Stat(filepath.Join(dir, "server", name)); err != nil || time.Since(st.ModTime()) < 24*time.Hour {
			fail("%s is newer than datastore, %v", name, err)
		}
	}
	if st, err := os.Stat(filepath.Join(dir, "data")); err != nil || !st.IsDir() {
		fail("it would unpack its programs: %v", err)
	}
	serve(addr, filepath.Join(dir, "server/db/state.db"), filepath.Join(dir, "server/token"))
}

// newK3sWorld returns a standby of a k3s server.
func newK3sWorld(t *testing.T) *world {
	w := newWorld(t)
	dir := filepath.Join(t.TempDir(), "k3s")
	server := filepath.Join(dir, "server")
	for name, text := range map[string]string{"token": "secret", "cred/admin.kubeconfig": "certificate-authority: " + server + "/tls/ca.crt\n"} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(server, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(server, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w.cfg.Mirror = filepath.Join(t.TempDir(), "identity")
	if err := mirrored(t, w.cfg.Mirror, server); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(server); err != nil { // these are the master's files, which a standby does not have
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "data"), 0o700); err != nil {
		t.Fatal(err)
	}
	w.cfg.Identity, w.cfg.DataDir, w.cfg.Datastore = []string{server}, dir, filepath.Join(server, "db/state.db")
	w.cfg.API.TokenFile = filepath.Join(server, "token")
	told, err := k3s.Read(t.TempDir(), systemd.Exec{Args: []string{"server"}})
	if err != nil {
		t.Fatal(err)
	}
	p, err := K3sServer(os.Args[0], []string{"server"}, dir, told)
	if err != nil {
		t.Fatal(err)
	}
	p.Env = []string{programEnv + "=k3s", addrEnv + "=" + strings.TrimPrefix(w.cfg.API.URL, "http://")}
	w.cfg.Programs = []Program{p}
	return w
}

func TestK3s(t *testing.T) {
	w := newK3sWorld(t)
	if r := w.rehearse(); r.Err != nil || r.Depth != ControlPlane || r.WhyNotStarted != "" {
		t.Fatalf("%+v", r)
	}
	if left, err := os.ReadDir(w.cfg.DataDir); err != nil || len(left) != 1 {
		t.Errorf("in k3s's own folder are %v, %v", left, err)
	}
}

// TestK3sNotUnpacked checks that a rehearsal does not unpack a release of k3s.
func TestK3sNotUnpacked(t *testing.T) {
	w := newK3sWorld(t)
	name := strings.Repeat("0123456789abcdef", 4)
	program := filepath.Join(t.TempDir(), "k3s")
	if err := os.WriteFile(program, []byte("#!/bin/sh\nexec "+os.Args[0]+" \"$@\" # "+name+".tar.zst\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	w.cfg.Programs[0].Argv[0] = program
	if r := w.rehearse(); r.Err != nil || r.Depth != Database || !strings.Contains(r.WhyNotStarted, "has not unpacked its programs yet") {
		t.Fatalf("%+v", r)
	}
	if err := os.MkdirAll(filepath.Join(w.cfg.DataDir, "data", name, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if r := w.rehearse(); r.Err != nil || r.Depth != ControlPlane {
		t.Fatalf("%+v", r)
	}
}

func TestK3sServer(t *testing.T) {
	const dir, program = "/mnt/k3s", "/usr/local/bin/k3s"
	always := []string{program, "server", "--data-dir=/mnt/k3s", "--write-kubeconfig=/mnt/k3s/rehearsal.kubeconfig", "--log=",
		"--disable-agent", "--disable-scheduler", "--disable-controller-manager", "--disable-cloud-controller", "--disable-helm-controller"}
	for _, tt := range []struct {
		name, file string
		env, args  []string
		want       []string // arguments behind those that are always there
	}{
		{"as installed", "", nil, []string{"server"}, nil},
		{"flags in two forms", "", nil, []string{"server", "-d", dir, "--write-kubeconfig", "/root/k", "-l=/x", "--write-kubeconfig-mode", "644", "--node-ip", "10.0.0.1"},
			[]string{"--write-kubeconfig-mode", "644", "--node-ip", "10.0.0.1"}},
		{"an argument that is no flag", "", nil, []string{"server", "--disable-kube-proxy", "false"}, []string{"--disable-kube-proxy", "false"}},
		{"variables", "", []string{"ARGS=--data-dir /mnt/k3s --node-name n1"}, []string{"server", "$ARGS"}, []string{"--node-name", "n1"}},
		{"files below the data directory",
			"token-file: /mnt/k3s/server/token\nagent-token-file: /etc/agents\nkube-apiserver-arg:\n- audit-policy-file=/mnt/k3s/server/audit.yaml\n- v=2\n", nil, []string{"server", "--docker"},
			[]string{"--token-file=/mnt/k3s/server/token", "--agent-token-file=/etc/agents", "--kube-apiserver-arg=audit-policy-file=/mnt/k3s/server/audit.yaml", "--docker"}},
		{"a datastore elsewhere", "datastore-endpoint: sqlite:///mnt/ssd/state.db?_journal=WAL\n", nil, []string{"server"},
			[]string{"--datastore-endpoint=sqlite:///mnt/ssd/state.db?_journal=WAL"}},
		{"a VPN", "vpn-auth: name=tailscale,joinKey=x\n", nil, []string{"server"}, []string{"--vpn-auth="}},
		{"a VPN on the command line", "", nil, []string{"server", "--vpn-auth-file", "/x"}, []string{"--vpn-auth-file="}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			if err := os.MkdirAll(filepath.Join(root, "etc/rancher/k3s"), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(root, k3s.ConfigFile), []byte(tt.file), 0o600); err != nil {
				t.Fatal(err)
			}
			e := systemd.Exec{Args: tt.args, Environment: tt.env}
			told, _ := k3s.Read(root, e) // one case has a mistake
			p, err := K3sServer(program, k3s.Arguments(root, e), dir, told)
			if want := slices.Concat(always, tt.want); err != nil || !slices.Equal(p.Argv, want) {
				t.Errorf("%q, %v\nwant\n%q", p.Argv, err, want)
			}
		})
	}
	if p, err := K3sServer("/usr/local/bin/start-k3s", []string{"now"}, dir, nil); err == nil {
		t.Errorf("a script became %q", p.Argv)
	}
}

func TestBundle(t *testing.T) {
	name := strings.Repeat("0123456789abcdef", 4)
	for _, tt := range []struct {
		before int // bytes
		text   string
		want   string
	}{
		{10, name + ".tar.zst", name},
		{10, "ffff" + name + ".tar.gz", name}, // there may be more hexadecimal digits before the name
		{1<<20 - 30, name + ".tar.zst", name}, // split between two reads
		{1<<20 - 66, name + ".tar.zst", name},
		{3 << 20, name + ".tar.zst", name},
		{0, "x.tar.gz " + name + ".tar.zst", name},
		{10, name + ".zip", ""},
		{0, name[1:] + ".tar.zst", ""},
		{0, "", ""},
	} {
		text := append(bytes.Repeat([]byte{0}, tt.before), tt.text...)
		if got, err := archiveName(bytes.NewReader(text)); got != tt.want || err != nil {
			t.Errorf("%d bytes, then %q: %q, %v", tt.before, tt.text, got, err)
		}
	}
	if _, err := archiveName(iotest.ErrReader(os.ErrPermission)); err == nil {
		t.Error("a program that cannot be read has no bundle")
	}
}

func TestTail(t *testing.T) {
	const k3s = `time="2026-12-22T14:06:07Z" level=info msg="Kine listening on unix://kine.sock"` + "\n" +
		`time="2026-12-22T14:06:07Z" level=fatal msg="invalid port range moon: parsing \"moon\": invalid syntax"` + "\n"
	for _, tt := range []struct{ said, want string }{
		{k3s, `invalid port range moon: parsing "moon": invalid syntax`},
		{k3s[:len(k3s)-3], k3s[strings.Index(k3s, "\n")+1 : len(k3s)-3]}, // cut off
		{"Error: no such policy\n" + strings.Repeat("shutting down\n", 100), "Error: no such policy"},
		{"panic: the moon\n\n  main.go:7\n", "panic: the moon main.go:7"},
		{strings.Repeat("x", 2*maxTailBytes), strings.Repeat("x", maxTailBytes)},
	} {
		var w outputTail
		for _, part := range strings.SplitAfter(tt.said, "\n") {
			if _, err := w.Write([]byte(part)); err != nil {
				t.Fatal(err)
			}
		}
		if got := w.String(); got != tt.want {
			t.Errorf("%q\nwant\n%q", got, tt.want)
		}
	}
}
