//go:build e2e

package main

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/test/hosts"
)

const (
	dataDir = "/var/lib/rancher/k3s"
	confDir = "/etc/rancher/k3s"
)

// TestK3sContract checks all properties of k3s on which relevo and its tests depend. The stand-in
// has to pass it, and so does the k3s that RELEVO_K3S names. Rows for b.old describe v1.21.3, as
// observed. The others come from the sources of k3s v1.22.4 and later.
func TestK3sContract(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: k3s needs root, and so does a box for it")
	}
	t.Run("stand-in", func(t *testing.T) {
		bin, err := hosts.ControlPlane(t.Context(), os.Stderr)
		ok(t, err)
		program, err := hosts.BuildK3s(t.Context(), os.Stderr, version)
		ok(t, err)
		b := newBox(t, program)
		for _, p := range []string{bin.Kine, bin.APIServer} {
			ok(t, os.Symlink(p, b.path("/usr/local/bin/"+filepath.Base(p))))
		}
		contract(t, b)
	})
	t.Run("k3s", func(t *testing.T) {
		program := hosts.RealK3s()
		if program == "" {
			t.Skip("SKIPPED: RELEVO_K3S names no k3s")
		}
		contract(t, newBox(t, program))
	})
}

func contract(t *testing.T, b *box) {
	for _, step := range []struct {
		name string
		do   func(*box)
	}{
		{"command line", commandLine}, {"file name", fileName}, {"unpacking", unpacking}, {"failures", failures},
		{"keys", keys}, {"all keys", allKeys}, {"files of configuration", configFiles},
		{"first start", firstStart}, {"agents", agents}, {"flannel", flannel}, {"ports and images", portsAndImages}, {"tokens", wrongToken},
		{"vacuum", vacuum}, {"changed files", changedFiles},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			at := *b
			at.t = t
			step.do(&at)
		}) {
			return // the next begins where this one ends
		}
	}
}

// wantExit checks the exit status and the output of a command.
func (b *box) wantExit(status int, says string, env []string, args ...string) {
	b.t.Helper()
	text, got := b.run(env, args...)
	if got != status || !strings.Contains(text, says) {
		b.t.Errorf("k3s %v with %v ends with status %d, not %d, or does not say %q:\n%s", args, env, got, status, says, tail(text))
	}
}

// wantUnpacked is wantExit for the binary that the launcher unpacks and becomes. Only that reads the files before --help.
func (b *box) wantUnpacked(status int, says string, env []string, args ...string) {
	b.t.Helper()
	unpacked := *b
	unpacked.binary = dataDir + "/data/current/bin/k3s-" + args[0]
	unpacked.wantExit(status, says, env, args...)
}

func commandLine(b *box) {
	b.wantExit(0, "server", nil)
	b.wantExit(0, "agent", nil, "--help")
	b.wantExit(0, "k3s version v1.", nil, "-v")
	b.wantExit(0, "tls-san", nil, "server", "--help")
	b.wantExit(0, "node-label", nil, "agent", "--help")
	b.wantExit(1, "flag provided but not defined: -nonsense", nil, "server", "--nonsense=1")
	b.wantExit(1, "--token is required", nil, "agent")
	b.wantExit(1, "--server is required", nil, "agent", "--token=x")
}

// keys checks unknown settings. An agent exits on those of the server. Since v1.22.4 a server
// skips unknown ones. --help is reached only if everything before it is known.
func keys(b *box) {
	file := confDir + "/config.yaml"
	for _, key := range []string{"tls-san", "advertise-address", "cluster-cidr", "disable", "write-kubeconfig-mode", "https-listen-port"} {
		b.write(file, key+": x\n")
		b.wantUnpacked(1, "flag provided but not defined: -"+key, nil, "agent", "--help")
	}
	for _, key := range []string{"node-ip", "node-name", "node-label", "node-taint", "kubelet-arg", "data-dir", "token", "server", "flannel-iface", "private-registry"} {
		b.write(file, key+": x\n")
		b.wantUnpacked(0, "node-label", nil, "agent", "--help")
		b.wantUnpacked(0, "tls-san", nil, "server", "--help")
	}
	b.write(file, "nonsense: x\n")
	b.wantExit(0, "node-label", nil, "agent", "--help")
	if b.old {
		b.wantUnpacked(1, "flag provided but not defined: -nonsense", nil, "server", "--help")
	} else {
		b.wantUnpacked(0, "tls-san", nil, "server", "--help")
	}
}

// configFiles checks that K3S_CONFIG_FILE wins over --config, and both replace the default
// file. The directory beside a file is read even without that file.
func configFiles(b *box) {
	const bad = "tls-san: x\n" // an agent that reads it ends
	usual, other, third := confDir+"/config.yaml", confDir+"/other.yaml", confDir+"/third.yaml"
	b.write(other, "node-name: x\n")
	b.write(usual, bad)
	b.wantUnpacked(0, "node-label", []string{"K3S_CONFIG_FILE=" + other}, "agent", "--help")
	b.wantUnpacked(0, "node-label", nil, "agent", "--config="+other, "--help")
	b.wantUnpacked(0, "node-label", nil, "agent", "-c", other, "--help")
	b.write(third, bad)
	b.wantUnpacked(0, "node-label", []string{"K3S_CONFIG_FILE=" + other}, "agent", "--config="+third, "--help")
	b.wantUnpacked(1, "tls-san", []string{"K3S_CONFIG_FILE=" + third}, "agent", "--config="+other, "--help")
	ok(b.t, os.Remove(b.path(usual)))
	b.wantUnpacked(0, "node-label", nil, "agent", "--help")
	b.write(usual+".d/10-more.yaml", bad)
	b.wantUnpacked(1, "tls-san", nil, "agent", "--help")
	ok(b.t, os.Rename(b.path(usual+".d/10-more.yaml"), b.path(usual+".d/10-more.conf")))
	b.wantUnpacked(0, "node-label", nil, "agent", "--help")
	ok(b.t, os.RemoveAll(b.path(usual+".d")))
}

// serverFiles lists the files below DATA_DIR/server that relevo and its tests use. 0 = any
// mode, because releases differ.
var serverFiles = map[string]fs.FileMode{
	"token": 0o600, "node-token": fs.ModeSymlink, "db/state.db": 0o644,
	"cred/passwd": 0o600, "cred/ipsec.psk": 0o600, "cred/admin.kubeconfig": 0, "cred/api-server.kubeconfig": 0,
	"cred/controller.kubeconfig": 0, "cred/scheduler.kubeconfig": 0, "cred/cloud-controller.kubeconfig": 0,
	"tls/service.key": 0o600, "tls/client-kubelet.key": 0o600, "tls/serving-kubelet.key": 0o600, "tls/dynamic-cert.json": 0,
}

func init() {
	for _, pair := range []string{
		"server-ca", "client-ca", "request-header-ca", "etcd/server-ca", "etcd/peer-ca", "client-admin", "client-controller",
		"client-scheduler", "client-kube-apiserver", "client-k3s-cloud-controller",
		"client-auth-proxy", "serving-kube-apiserver", "etcd/client", "etcd/server-client", "etcd/peer-server-client",
	} {
		serverFiles["tls/"+pair+".crt"], serverFiles["tls/"+pair+".key"] = 0o644, 0o600
	}
}

// firstStart checks how settings combine: lists from files and arguments are joined, keys with
// + add values, others replace them. It also checks which files a server creates, and what it
// keeps in the datastore.
func firstStart(b *box) {
	file := confDir + "/server.yaml"
	b.write(file, "node-ip: "+boxIP+"\nadvertise-address: "+boxIP+"\ntls-san: [one.test, two.test]\ndisable: [traefik, servicelb]\n")
	b.write(file+".d/1.yaml", "tls-san+: [three.test]\nnode-name: first\n")
	b.write(file+".d/2.yml", "tls-san+: 10.9.9.9\nnode-name: second\n")
	p := b.server([]string{"K3S_CONFIG_FILE=" + file}, "--tls-san=four.test")
	var cert *x509.Certificate
	block, _ := pem.Decode([]byte(b.read(dataDir + "/server/tls/serving-kube-apiserver.crt")))
	cert, err := x509.ParseCertificate(block.Bytes)
	ok(b.t, err)
	for _, name := range []string{"one.test", "two.test", "three.test", "four.test", "10.9.9.9", boxIP, "127.0.0.1", "10.43.0.1", "kubernetes.default.svc"} {
		if err := cert.VerifyHostname(name); err != nil {
			b.t.Error(err)
		}
	}
	for name, mode := range serverFiles {
		st, err := os.Lstat(b.path(dataDir + "/server/" + name))
		if err != nil {
			b.t.Error(err)
		} else if got := st.Mode(); got.Type() != mode.Type() || mode.Perm() != 0 && got != mode {
			b.t.Errorf("server/%s has mode %v, not %v", name, got, mode)
		}
	}
	ca := &pair{path: b.path(dataDir + "/server/tls/server-ca")}
	ok(b.t, ca.load())
	token := b.read(dataDir + "/server/token")
	hash, user, secret := splitToken(token)
	if hash != digest(ca.cert) || user != "server" || len(secret) != 32 {
		b.t.Errorf("server/token is %q, the digest of the server's CA %s", token, digest(ca.cert))
	}
	rows := strings.Fields(b.read(dataDir + "/server/cred/passwd"))
	slices.Sort(rows)
	if want := []string{secret + ",node,node,k3s:agent", secret + ",server,server,k3s:server"}; !slices.Equal(rows, want) {
		b.t.Errorf("cred/passwd has %q, not %q", rows, want)
	}
	config := b.read(confDir + "/k3s.yaml")
	for _, what := range []string{"server: https://127.0.0.1:6443\n", "certificate-authority-data: ", "client-certificate-data: ", "client-key-data: "} {
		if !strings.Contains(config, what) {
			b.t.Errorf("k3s.yaml lacks %q", what)
		}
	}
	// "controllers exited": systemd counts that as a failure. Later releases exit with 0.
	want := 0
	if b.old {
		want = 1
		p.waitOutput("Starting helm.cattle.io/v1, Kind=HelmChart controller")
	}
	if status := p.end(); status != want {
		b.t.Errorf("after SIGTERM it ends with status %d, not %d:\n%s", status, want, tail(p.output()))
	}
	b.checkDatastore(secret)
}

// inDatastore checks that the identity of the cluster is in the datastore, under a key that
// depends on the token, and encrypted with the token.
func (b *box) checkDatastore(secret string) {
	b.t.Helper()
	dir := b.t.TempDir() // SQLite does not find its way through /proc
	for _, name := range []string{"state.db", "state.db-wal"} {
		if text, err := os.ReadFile(b.path(dataDir + "/server/db/" + name)); err == nil {
			ok(b.t, os.WriteFile(dir+"/"+name, text, 0o600))
		}
	}
	key, value, err := storedBootstrap(b.t.Context(), dir+"/state.db")
	ok(b.t, err)
	if key != bootstrapKey(secret) {
		b.t.Fatalf("the bootstrap data is at %q, not %q", key, bootstrapKey(secret))
	}
	if _, err := decrypt("another", value); err == nil {
		b.t.Error("another token decrypts the bootstrap data")
	}
	text, err := decrypt(secret, value)
	ok(b.t, err)
	files := map[string]json.RawMessage{}
	ok(b.t, json.Unmarshal(text, &files))
	for name, path := range bootstrapFiles {
		var f bootstrapFile
		var err error
		if b.old { // the content alone
			err = json.Unmarshal(files[name], &f.Content)
		} else {
			err = json.Unmarshal(files[name], &f)
		}
		if is := b.read(dataDir + "/server/" + path); err != nil || string(f.Content) != is {
			b.t.Errorf("%s in the datastore is not %s: %v", name, path, err)
		}
	}
	if len(files) != len(bootstrapFiles) {
		b.t.Errorf("%d files are in the datastore, not %d", len(files), len(bootstrapFiles))
	}
}

// sameServer has the arguments of a server on the data of firstStart.
var sameServer = []string{"--node-ip=" + boxIP, "--advertise-address=" + boxIP, "--disable=traefik,servicelb"}

// agents checks that an agent with a wrong token or another CA keeps trying, that one which joins has the
// server's CA, and that a second server cannot join one with SQLite.
func agents(b *box) {
	b.server(nil, sameServer...)
	_, _, secret := splitToken(b.read(dataDir + "/server/token"))
	other := "K10" + strings.Repeat("0", 64) + "::server:" + secret
	for i, c := range []struct{ token, says string }{{"wrong", "authorized"}, {other, "CA"}} {
		dir := fmt.Sprintf("/var/lib/agent%d", i)
		p := b.start(nil, "agent", "--server=https://127.0.0.1:6443", "--token="+c.token, "--data-dir="+dir, "--node-ip="+boxIP, fmt.Sprintf("--lb-server-port=%d", 7444+10*i))
		p.waitOutput(c.says)
		select {
		case <-p.done:
			b.t.Errorf("an agent with the token %q ends: %v\n%s", c.token, p.cmd.ProcessState, tail(p.output()))
		default:
		}
	}
	b.start(nil, "agent", "--server=https://127.0.0.1:6443", "--token="+secret, "--data-dir=/var/lib/joined", "--node-ip="+boxIP, "--lb-server-port=7474")
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	err := hosts.Until(ctx, "the CA of the server on an agent", func(context.Context) error {
		text, err := os.ReadFile(b.path("/var/lib/joined/agent/server-ca.crt"))
		if err == nil && string(text) != b.read(dataDir+"/server/tls/server-ca.crt") {
			err = errors.New("it is another")
		}
		return err
	})
	if err != nil {
		b.t.Error(err)
	}
	b.wantExit(1, "", nil, "server", "--disable-agent", "--server=https://127.0.0.1:6443", "--token="+secret, "--data-dir=/var/lib/second", "--https-listen-port=7443")
}

// otherToken checks that a server with another token than that of its datastore exits. Without
// a token it takes the one in the file.
func wrongToken(b *box) {
	joined, err := filepath.Glob(b.path(dataDir + "/server/db/joined-*"))
	ok(b.t, err)
	for _, p := range joined { // v1.21 looks only where this is not, as on a standby
		ok(b.t, os.Remove(p))
	}
	const says = "bootstrap data already found and encrypted with different token"
	b.wantExit(1, says, nil, append([]string{"server", "--disable-agent", "--token=another"}, sameServer...)...)
	b.wantExit(1, says, []string{"K3S_TOKEN=another"}, append([]string{"server", "--disable-agent"}, sameServer...)...)
	b.server(nil, sameServer...).end()
}

// vacuum checks that a server with [k3s.WithoutVacuum] leaves out kine's VACUUM, and is otherwise the same: it has
// the usual datastore, and no leader election. A flag wins over that variable.
func vacuum(b *box) {
	if b.old {
		return // its kine has no VACUUM, and relevo does not give it the variable
	}
	variable := []string{k3s.WithoutVacuum + k3s.StatementCache}
	for _, c := range []struct {
		env, args []string
		vacuums   bool
	}{
		{nil, nil, true},
		{variable, nil, false},
		{variable, []string{"--datastore-endpoint=sqlite://"}, true},
	} {
		p := b.server(c.env, slices.Concat(sameServer, c.args)...)
		p.end()
		// The stand-in has no controllers here.
		if strings.Contains(p.output(), "Running kube-controller-manager") && !strings.Contains(p.output(), "--leader-elect=false") {
			b.t.Errorf("with %v and %v the controllers elect a leader", c.env, c.args)
		}
		if strings.Contains(p.output(), "Startup VACUUM completed") != c.vacuums {
			b.t.Errorf("with %v and %v a VACUUM should be %v:\n%s", c.env, c.args, c.vacuums, tail(p.output()))
		}
	}
	b.wantExit(1, "encrypted with different token", variable, append([]string{"server", "--disable-agent", "--token=another"}, sameServer...)...)
}

// changedFiles checks that a file which differs from the datastore is replaced from there.
// Since v1.22 a file that was changed later makes every start fail. v1.21 has no times, and
// compares only on a host that was not the server of this datastore before.
func changedFiles(b *box) {
	path := b.path(dataDir + "/server/cred/ipsec.psk")
	was, err := os.ReadFile(path)
	ok(b.t, err)
	change := func(age time.Duration) {
		ok(b.t, os.WriteFile(path, []byte("changed\n"), 0o600))
		at := time.Now().Add(-age)
		ok(b.t, os.Chtimes(path, at, at))
		joined, err := filepath.Glob(b.path(dataDir + "/server/db/joined-*"))
		ok(b.t, err)
		for _, p := range joined {
			ok(b.t, os.Remove(p))
		}
	}
	is := func(want string) {
		b.t.Helper()
		if text := b.read(dataDir + "/server/cred/ipsec.psk"); text != want {
			b.t.Errorf("ipsec.psk is %q, not %q", text, want)
		}
	}
	change(24 * time.Hour)
	b.server(nil, sameServer...).end()
	is(string(was))
	change(-time.Hour)
	if b.old {
		b.server(nil, sameServer...).end()
		is(string(was))
		return
	}
	b.wantExit(1, "ipsec.psk newer than datastore", nil, append([]string{"server", "--disable-agent"}, sameServer...)...)
	is("changed\n")
}
