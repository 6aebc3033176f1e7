//go:build e2e

package main

// This part of the contract has what deployments and upgrades depend on.

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/short"
)

// fileName checks that --version begins with the name of the file.
func fileName(b *box) {
	b.binary = "/usr/local/bin/.k3s.new"
	ok(b.t, os.Symlink("k3s", b.path(b.binary)))
	b.wantExit(0, ".k3s.new version v1.", nil, "--version")
}

// unpacking checks that kubectl unpacks the binary into data/HASH and --version does not, and that an earlier release stays.
func unpacking(b *box) {
	const data = "/srv/k3s/data"
	ok(b.t, os.RemoveAll(b.path(dataDir))) // k3s would use what is unpacked there
	b.write(data+"/earlier/bin/k3s", "")
	ok(b.t, os.Symlink(data+"/earlier", b.path(data+"/current")))
	wantLink := func(name, pattern string) {
		b.t.Helper()
		target, err := os.Readlink(b.path(data + "/" + name))
		if !regexp.MustCompile("^" + data + "/" + pattern + "$").MatchString(target) {
			b.t.Fatalf("%s leads to %q (%v), want %s", name, target, err, pattern)
		}
		_, err = os.Stat(b.path(target + "/bin/k3s"))
		ok(b.t, err)
	}
	env := []string{"K3S_DATA_DIR=/srv/k3s"}
	b.wantExit(0, "", env, "--version")
	wantLink("current", "earlier")
	b.wantExit(0, "", env, "kubectl", "version", "--client")
	wantLink("current", "[0-9a-f]{64}")
	wantLink("previous", "earlier")
	b.binary = data + "/current/bin/k3s-server"
	b.wantExit(0, "k3s-server version v1.", nil, "--version")
	b.binary = hosts.K3sProgram
	b.wantExit(0, "", nil, "kubectl", "version", "--client") // for the steps that follow
}

// failures checks that relevo finds the reason of an exit in the log.
func failures(b *box) {
	log, _ := b.run(nil, "server", "--disable-agent", "--data-dir=/srv/k3s", "--cluster-cidr=10.42.0.0")
	if got := k3s.Failure(log); !strings.HasPrefix(got, "invalid cluster-cidr 10.42.0.0") {
		b.t.Errorf("the reason is %q, in:\n%s", got, tail(log))
	}
}

// helpKeys returns the flags in the help of a command.
func (b *box) helpKeys(command string) (keys []string) {
	help, _ := b.run(nil, command, "--help")
	for _, match := range regexp.MustCompile(`(?m)^ +--?([a-z][a-z0-9-]+)`).FindAllStringSubmatch(help, -1) {
		keys = append(keys, match[1])
	}
	return keys
}

// allKeys checks that relevo knows each setting of the server on which an agent exits, and takes no other for one.
func allKeys(b *box) {
	if b.old {
		return
	}
	ofServer, ofAgent := b.helpKeys("server"), b.helpKeys("agent")
	if len(ofServer) < 50 {
		b.t.Fatalf("the server has only the keys %q", ofServer)
	}
	for _, key := range ofServer {
		settings, _ := k3s.Read(b.t.TempDir(), systemd.Exec{Args: []string{"agent", "--" + key + "=true"}}) // --config names no file then
		if exits := settings.AgentExitReason("k3s-agent") != ""; exits == slices.Contains(ofAgent, key) {
			b.t.Errorf("relevo takes %s for a key of the server alone: %v", key, exits)
		}
	}
}

// flannel checks that an agent takes the settings of VXLAN from the server's environment, and not from its own, and
// that relevo reads the same there.
func flannel(b *box) {
	short.LeaveOut(b.t)
	text, _ := b.run(nil, "--version")
	if regexp.MustCompile(` v1\.([12]\d\.\d+|3[0-5]\.\d+|36\.[0-7]|37\.[0-2])\b`).MatchString(strings.Split(text, "\n")[0]) {
		return // before 1.36.8 and 1.37.3
	}
	env := []string{"K3S_FLANNEL_VXLAN_PORT=4789"}
	b.server(env, sameServer...)
	// The unknown flag keeps a real kubelet away from the cgroups of this machine.
	b.start([]string{"K3S_FLANNEL_VXLAN_PORT=1", "K3S_FLANNEL_VXLAN_VNI=2"}, "agent", "--server=https://127.0.0.1:6443",
		"--token="+strings.TrimSpace(b.read(dataDir+"/server/token")), "--data-dir=/var/lib/flanneled", "--node-name=flanneled", "--node-ip="+boxIP,
		"--lb-server-port=7494", "--snapshotter=native", "--kubelet-arg=nonsense=1")
	var conf struct{ Backend map[string]json.RawMessage }
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	ok(b.t, hosts.Until(ctx, "the agent's configuration of flannel", func(context.Context) error {
		text, err := os.ReadFile(b.path("/var/lib/flanneled/agent/etc/flannel/net-conf.json"))
		if err != nil {
			return err
		}
		return json.Unmarshal(text, &conf)
	}))
	settings, err := k3s.Read(b.root, systemd.Exec{Args: []string{"server"}, Environment: env})
	ok(b.t, err)
	for key, variable := range map[string]string{"Port": "PORT", "VNI": "VNI", "DirectRouting": "DIRECT_ROUTING"} {
		variable = "K3S_FLANNEL_VXLAN_" + variable
		if got, want := string(conf.Backend[key]), settings.Get(variable); got != want || !slices.Contains(k3s.Critical, variable) {
			b.t.Errorf("the agent has the %s %s; relevo reads %q in %s, or does not compare it", key, got, want, variable)
		}
	}
}

func portsAndImages(b *box) {
	b.server(nil, sameServer...)
	ports(b)
	images(b)
}

// ports checks that relevo knows each port on which the API answers, and that the scheduler uses the inner one.
func ports(b *box) {
	inBox := func(args ...string) string {
		out, _ := exec.CommandContext(b.t.Context(), "nsenter", append([]string{"--target=" + b.pid, "--net", "--"}, args...)...).Output() // most ports refuse
		return string(out)
	}
	admin := b.path(dataDir + "/server/tls/client-admin")
	var answering []uint16
	for _, match := range regexp.MustCompile(`:(\d+) `).FindAllStringSubmatch(inBox("ss", "-Hltn"), -1) {
		answer := inBox("curl", "-sk", "--noproxy", "*", "--max-time", "30", "--cert", admin+".crt", "--key", admin+".key", "https://127.0.0.1:"+match[1]+"/api/v1/namespaces")
		if strings.Contains(answer, "NamespaceList") {
			port, err := strconv.ParseUint(match[1], 10, 16)
			ok(b.t, err)
			answering = append(answering, uint16(port))
		}
	}
	slices.Sort(answering)
	settings, err := k3s.Read(b.root, systemd.Exec{Path: hosts.K3sProgram, Args: append([]string{"server"}, sameServer...)})
	ok(b.t, err)
	if known := settings.APIPorts(); !slices.Equal(answering, known) {
		b.t.Errorf("the API answers on %v, and relevo knows %v", answering, known)
	}
	if !strings.Contains(b.read(dataDir+"/server/cred/scheduler.kubeconfig"), "https://127.0.0.1:6444") {
		b.t.Error("the scheduler does not use port 6444")
	}
}

// images checks that an archive is imported at each start, unless .cache.json exists and its time has no fraction.
func images(b *box) {
	const dir = "/var/lib/importer"
	archive := b.path(k3s.ImagesDir(dir) + "/true.tar")
	b.write(k3s.ImagesDir(dir)+"/old.tar.before-relevo", "no archive")
	ok(b.t, hosts.WriteImage(archive, "example.test/true:1", "true", "/bin/true"))
	wantImports := func(when string, want int) {
		b.t.Helper()
		// The unknown flag keeps a real kubelet away from the cgroups of this machine.
		p := b.start(nil, "agent", "--server=https://127.0.0.1:6443", "--token="+strings.TrimSpace(b.read(dataDir+"/server/token")), "--data-dir="+dir,
			"--node-name=importer", "--node-ip="+boxIP, "--lb-server-port=7484", "--snapshotter=native", "--kubelet-arg=nonsense=1")
		p.waitOutput("Running kubelet")
		_ = p.cmd.Process.Signal(syscall.SIGTERM) // it may have exited
		<-p.done
		if got := strings.Count(p.output(), "Importing images from"); got != want {
			b.t.Errorf("%s: %d imports, want %d", when, got, want)
		}
	}
	ok(b.t, os.Chtimes(archive, time.Time{}, time.Unix(1e9, 0)))
	wantImports("at first", 1)
	wantImports("without a cache", 1)
	b.write(k3s.ImageCache(dir), "")
	ok(b.t, os.Chtimes(archive, time.Time{}, time.Unix(1e9, 5e8)))
	wantImports("with an empty cache", 1)
	wantImports("with a fraction", 1)
	ok(b.t, k3s.RoundImageTimes(b.path(dir)))
	wantImports("with whole seconds", 0)
}
