//go:build e2e

package main

// This part of the contract has what deployments and upgrades depend on.

import (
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
