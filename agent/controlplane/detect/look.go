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
	// KnownAPIAddresses holds addresses that k3s agents or clients are configured to use for the API. One of them can
	// be this host's own.
	KnownAPIAddresses []netip.Addr
	// Server and Agent hold the settings of k3s's units; nil = there is no such unit.
	Server, Agent *k3s.Settings
}

// API holds the access to the API server of kind Units, as far as it was found.
type API struct{ URL, CA, Token, Cert, Key string }

// Candidate reports whether this host can run a control plane that relevo supports.
func (f Found) Candidate() bool {
	return f.VoteOnly == "" && f.Problem == "" && (f.Kind == K3sServer || f.Kind == K3sAgent || f.Kind == Units || f.Kind == Kubeadm)
}

// VIP returns the address at which k3s agents and clients seem to reach the API, as a proposal for the virtual IP. It
// returns the zero Addr if none is known.
func (f Found) VIP() netip.Addr {
	if len(f.KnownAPIAddresses) == 0 {
		return netip.Addr{}
	}
	return f.KnownAPIAddresses[0]
}

// Worker reports whether this host is a node of a control plane that runs elsewhere.
func (f Found) Worker() bool { return f.Kind == K3sAgent || f.Kind == Kubelet }

// maxFileSize limits what is read of a file, in bytes.
const maxFileSize = 64 << 10

// hostRoot is the root directory to read below. Tests use one of their own.
type hostRoot string

// read returns the beginning of a file; nothing if it cannot be read.
func (h hostRoot) read(path string) []byte {
	f, err := os.Open(filepath.Join(string(h), path))
	if err != nil {
		return nil
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, maxFileSize))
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
func (e examiner) hasUnit(name string) bool { return e.Exec(name).Path != "" }

// Look finds out which control plane this host has, and whether relevo can manage it. root is / except in tests.
func Look(root string, s Systemd) Found {
	e := examiner{hostRoot(root), s}
	f := e.findControlPlane()
	f.VoteOnly = e.whyOnlyVoter(runtime.GOARCH)
	// Until relevo takes it over, a control plane of kubeadm has no unit of its own: the kubelet runs it.
	hasStaticPods := f.Kind == Kubeadm && e.exists("etc/kubernetes/manifests/kube-apiserver.yaml")
	f.Runs = slices.ContainsFunc(f.Units, e.Runs) || (hasStaticPods && e.Runs(f.Unit))
	return f
}

// findControlPlane finds the control plane that is installed, whether or not the hardware is large enough for it.
func (e examiner) findControlPlane() Found {
	units := e.findK3sUnits()
	switch {
	case e.isK3sServer(units):
		return e.describeK3sServer(units)
	case units.agent != nil:
		return e.describeK3sAgent(units)
	case e.hasKubeadm():
		return e.describeKubeadm()
	case e.hasUnit("kube-apiserver.service") && e.hasUnit("kine.service"):
		return e.describeUnits("kine")
	case e.hasUnit("kube-apiserver.service") && e.hasUnit("etcd.service"):
		return e.describeUnits("etcd")
	case e.exists("etc/kubernetes/kubelet.conf"):
		return Found{Kind: Kubelet, What: "a node of a Kubernetes cluster, without a control plane", Unit: "kubelet.service"}
	}
	return Found{Kind: Nothing, What: "no Kubernetes"}
}

var sqlitePath = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`sqlite://(/[^\s?"']+)`) })

// commandLine returns the arguments of a unit's command.
func (e examiner) commandLine(unit string) string { return strings.Join(e.Exec(unit).Args, " ") }

// describeUnits describes a control plane whose datastore and API server are separate services. datastore is "kine" or
// "etcd". It takes the datastore, the port and the advertised address from their command lines, and looks for the
// identity and for credentials at the usual paths.
func (e examiner) describeUnits(datastore string) Found {
	f := Found{Kind: Units, What: datastore + " and kube-apiserver as services", Unit: "kube-apiserver.service", Units: []string{datastore + ".service", "kube-apiserver.service"}}
	for _, unit := range []string{"kube-controller-manager.service", "kube-scheduler.service"} {
		if e.hasUnit(unit) {
			f.Units = append(f.Units, unit)
		}
	}
	if datastore == "etcd" {
		e.describeEtcd(&f)
	} else if match := sqlitePath().FindStringSubmatch(e.commandLine("kine.service")); match != nil {
		f.Datastore = match[1]
		f.New = !e.exists(f.Datastore) && !e.Runs("kine.service")
	} else {
		f.Problem = "kine.service names no SQLite file (--endpoint sqlite:///…)"
		f.Do = "kine is supported on SQLite only"
	}
	f.Port = 6443
	if match := regexp.MustCompile(`--secure-port[ =](\d{1,5})`).FindStringSubmatch(e.commandLine("kube-apiserver.service")); match != nil {
		f.Port, _ = strconv.Atoi(match[1])
	}
	if match := regexp.MustCompile(`--advertise-address[ =](\S+)`).FindStringSubmatch(e.commandLine("kube-apiserver.service")); match != nil {
		if a := usableAddr(match[1]); a.IsValid() {
			f.KnownAPIAddresses = []netip.Addr{a}
		}
	}
	f.API.URL = "https://127.0.0.1:" + strconv.Itoa(f.Port)
	const pki = "/etc/kubernetes/pki"
	if e.exists(pki) {
		f.Identity = append(f.Identity, pki)
	}
	for _, path := range []string{"/etc/kubernetes/tokens.csv", "/etc/kubernetes/relevo.token"} {
		if e.exists(path) {
			f.Identity = append(f.Identity, path)
		}
	}
	if e.exists(pki + "/ca.crt") {
		f.API.CA = pki + "/ca.crt"
	}
	switch {
	case e.exists("/etc/kubernetes/relevo.token"):
		f.API.Token = "/etc/kubernetes/relevo.token"
	case e.exists(pki+"/apiserver-kubelet-client.crt", pki+"/apiserver-kubelet-client.key"):
		f.API.Cert = pki + "/apiserver-kubelet-client.crt"
		f.API.Key = pki + "/apiserver-kubelet-client.key"
	}
	return f
}

// minMemory is the memory that k3s and kubeadm need, 1 GB, less the part that a Pi's GPU takes of
// it.
const minMemory = 700 << 20

// whyOnlyVoter returns why this machine cannot run a control plane, and so can only vote: too little memory, or an
// ARMv6 processor. It returns "" if the machine can run one.
func (h hostRoot) whyOnlyVoter(arch string) string {
	if total, err := health.MemoryTotal(string(h)); err == nil && total < minMemory {
		return "it has " + strconv.FormatInt((total+5e5)/1e6, 10) + " MB of memory, and a control plane needs 1 GB"
	}
	if arch == "arm" && bytes.Contains(h.read("proc/cpuinfo"), []byte("ARMv6")) {
		return "its processor is an ARMv6, for which there is no Kubernetes any more"
	}
	return ""
}

// usableAddr parses an IPv4 address at which other hosts can reach a machine. For any other text, including a loopback
// or unspecified address, the result is invalid.
func usableAddr(s string) netip.Addr {
	a, err := netip.ParseAddr(strings.TrimSpace(s))
	if err != nil || !a.Is4() || a.IsLoopback() || a.IsUnspecified() {
		return netip.Addr{}
	}
	return a
}
