// Package detect examines a host that is new to relevo, and proposes a configuration: which
// control plane there is, what the board can do, what the network is like, and which address is
// free. [Board] also runs on every member, once an hour, for `relevo status`.
//
// It reads files below a root directory and what the caller passes in: systemd's answers
// ([Systemd]) and a probe for used addresses ([Network.Free]). It changes nothing, and sends
// nothing itself. Results go out as [Found], [api.Finding], [Network], and text for the configuration
// file.
package detect

import (
	"bytes"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// Kind is the kind of control plane on a host.
type Kind string

// The kinds.
const (
	Nothing   Kind = "nothing"
	K3sServer Kind = "k3s server"
	K3sAgent  Kind = "k3s agent"
	Units     Kind = "units"   // kine or etcd, and an API server, as separate services
	Kubeadm   Kind = "kubeadm" // static pods, with etcd
	Kubelet   Kind = "kubelet" // a node of another cluster
)

// Found describes the control plane that was found on a host.
type Found struct {
	Kind Kind
	What string // one phrase for people
	// Problem is the reason why relevo cannot take the control plane over as it is; "" = it can. Do
	// is the remedy.
	Problem, Do string
	// New means that the control plane never ran here: it will take over from another host, or
	// begin a new cluster.
	New bool
	// Runs means that a unit of the control plane runs now.
	Runs bool
	// VoteOnly is the reason why this board cannot run a control plane; "" = it can.
	VoteOnly string

	Unit      string   // the unit that shows whether the control plane runs
	Units     []string // in the order of their start
	Standby   string   // the unit of the k3s agent; "" = there is none
	DataDir   string   // of k3s; "" = the default
	Datastore string   // the SQLite file, or the data directory of etcd
	Etcd      *Etcd    // nil = the datastore is kine
	Identity  []string
	API       API
	Port      int // of the API
	// Told holds addresses that agents or clients use for the API already. One of them can be this
	// host's own.
	Told []netip.Addr
	// Server and Agent hold the settings of k3s's units; nil = there is no such unit.
	Server, Agent *k3s.Settings
}

// API holds the access to the API server of kind Units, as far as it was found.
type API struct{ URL, CA, Token, Cert, Key string }

// Candidate reports whether this host can run a control plane that relevo supports.
func (f Found) Candidate() bool {
	return f.VoteOnly == "" && f.Problem == "" && (f.Kind == K3sServer || f.Kind == K3sAgent || f.Kind == Units || f.Kind == Kubeadm)
}

// VIP returns the address that agents and clients seem to use; invalid = it is not known.
func (f Found) VIP() netip.Addr {
	if len(f.Told) == 0 {
		return netip.Addr{}
	}
	return f.Told[0]
}

// Worker reports whether this host is a node of a control plane that runs elsewhere.
func (f Found) Worker() bool { return f.Kind == K3sAgent || f.Kind == Kubelet }

// maxFile limits what is read of a file, in bytes.
const maxFile = 64 << 10

// hostRoot is the root directory to read below. Tests use one of their own.
type hostRoot string

// read returns the beginning of a file; nothing if it cannot be read.
func (h hostRoot) read(path string) []byte {
	f, err := os.Open(filepath.Join(string(h), path))
	if err != nil {
		return nil
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, maxFile))
	return b
}

// exists reports whether all of the paths exist.
func (h hostRoot) exists(paths ...string) bool {
	for _, p := range paths {
		if _, err := os.Stat(filepath.Join(string(h), p)); err != nil {
			return false
		}
	}
	return true
}

// Systemd asks systemd about units. Files alone do not distinguish a server from a host that was
// one or can become one, and they do not show what a drop-in changed.
type Systemd struct {
	Runs func(unit string) bool
	Exec func(unit string) systemd.Exec // Path "" = there is no such unit
}

// examiner examines a host below a root directory, with systemd's help.
type examiner struct {
	hostRoot
	Systemd
}

// hasUnit reports whether there is a unit of that name.
func (l examiner) hasUnit(name string) bool { return l.Exec(name).Path != "" }

// Look finds the control plane of a host. root is / except in tests.
func Look(root string, s Systemd) Found {
	l := examiner{hostRoot(root), s}
	f := l.controlPlane()
	f.VoteOnly = l.voteOnly(runtime.GOARCH)
	// Before relevo takes it over, the control plane of kubeadm is the kubelet's.
	f.Runs = slices.ContainsFunc(f.Units, l.Runs) || f.Kind == Kubeadm && l.exists("etc/kubernetes/manifests/kube-apiserver.yaml") && l.Runs(f.Unit)
	return f
}

// controlPlane finds the control plane, whatever the board can carry.
func (l examiner) controlPlane() Found {
	k := l.k3s()
	switch {
	case k.server != nil && (k.agent == nil || l.Runs(k.serverUnit) && !k.besideAgent(l) || !l.Runs(k.agentUnit) && l.exists(k.server.Dir()+"/server/db")):
		return l.k3sServer(k)
	case k.agent != nil:
		return l.k3sAgent(k)
	case l.hasKubeadm():
		return l.kubeadm()
	case l.hasUnit("kube-apiserver.service") && l.hasUnit("kine.service"):
		return l.units("kine")
	case l.hasUnit("kube-apiserver.service") && l.hasUnit("etcd.service"):
		return l.units("etcd")
	case l.exists("etc/kubernetes/kubelet.conf"):
		return Found{Kind: Kubelet, What: "a node of a Kubernetes cluster, without a control plane", Unit: "kubelet.service"}
	}
	return Found{Kind: Nothing, What: "no Kubernetes"}
}

var sqlitePath = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`sqlite://(/[^\s?"']+)`) })

// commandLine returns the arguments of a unit's command.
func (l examiner) commandLine(unit string) string { return strings.Join(l.Exec(unit).Args, " ") }

// units describes a control plane of a datastore and an API server as separate services.
func (l examiner) units(datastore string) Found {
	f := Found{Kind: Units, What: datastore + " and kube-apiserver as services", Unit: "kube-apiserver.service", Units: []string{datastore + ".service", "kube-apiserver.service"}}
	for _, u := range []string{"kube-controller-manager.service", "kube-scheduler.service"} {
		if l.hasUnit(u) {
			f.Units = append(f.Units, u)
		}
	}
	if datastore == "etcd" {
		l.etcd(&f)
	} else if m := sqlitePath().FindStringSubmatch(l.commandLine("kine.service")); m != nil {
		f.Datastore = m[1]
		f.New = !l.exists(f.Datastore) && !l.Runs("kine.service")
	} else {
		f.Problem, f.Do = "kine.service names no SQLite file (--endpoint sqlite:///…)", "kine is supported on SQLite only"
	}
	f.Port = 6443
	if m := regexp.MustCompile(`--secure-port[ =](\d{1,5})`).FindStringSubmatch(l.commandLine("kube-apiserver.service")); m != nil {
		f.Port, _ = strconv.Atoi(m[1])
	}
	if m := regexp.MustCompile(`--advertise-address[ =](\S+)`).FindStringSubmatch(l.commandLine("kube-apiserver.service")); m != nil {
		if a := usableAddr(m[1]); a.IsValid() {
			f.Told = []netip.Addr{a}
		}
	}
	f.API.URL = "https://127.0.0.1:" + strconv.Itoa(f.Port)
	const pki = "/etc/kubernetes/pki"
	if l.exists(pki) {
		f.Identity = append(f.Identity, pki)
	}
	for _, p := range []string{"/etc/kubernetes/tokens.csv", "/etc/kubernetes/relevo.token"} {
		if l.exists(p) {
			f.Identity = append(f.Identity, p)
		}
	}
	if l.exists(pki + "/ca.crt") {
		f.API.CA = pki + "/ca.crt"
	}
	switch {
	case l.exists("/etc/kubernetes/relevo.token"):
		f.API.Token = "/etc/kubernetes/relevo.token"
	case l.exists(pki+"/apiserver-kubelet-client.crt", pki+"/apiserver-kubelet-client.key"):
		f.API.Cert, f.API.Key = pki+"/apiserver-kubelet-client.crt", pki+"/apiserver-kubelet-client.key"
	}
	return f
}

// minMemory is the memory that k3s and kubeadm need, 1 GB, less the part that a Pi's GPU takes of
// it.
const minMemory = 700 << 20

// voteOnly returns the reason why a board can only vote; "" = it can run a control plane.
func (h hostRoot) voteOnly(arch string) string {
	if total, err := health.MemoryTotal(string(h)); err == nil && total < minMemory {
		return "it has " + strconv.FormatInt((total+5e5)/1e6, 10) + " MB of memory, and a control plane needs 1 GB"
	}
	if arch == "arm" && bytes.Contains(h.read("proc/cpuinfo"), []byte("ARMv6")) {
		return "its processor is an ARMv6, for which there is no Kubernetes any more"
	}
	return ""
}

// usableAddr parses an IPv4 address that other hosts can use; else the result is invalid.
func usableAddr(s string) netip.Addr {
	a, err := netip.ParseAddr(strings.TrimSpace(s))
	if err != nil || !a.Is4() || a.IsLoopback() || a.IsUnspecified() {
		return netip.Addr{}
	}
	return a
}
