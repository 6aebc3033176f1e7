package controlplane

import (
	"cmp"
	"context"
	"net/netip"
	"strings"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/systemd"
)

// Kind holds all that differs between the kinds of control plane: k3s, kubeadm, and separate systemd units that the
// operator has set up.
type Kind interface {
	Traits() Traits
	// describe reads from units, manifests and settings what would run on this host.
	describe(i *Inspector, execs map[string]systemd.Exec) description
	// inspect runs the further checks of this kind, beyond the flaws that describe finds, and adds to facts.
	inspect(ctx context.Context, i *Inspector, execs map[string]systemd.Exec, facts *Facts) []Obstacle
	// checkMasterFiles finds what would keep this host from running with its copy of the master's files. readCopy
	// reads a file of that copy by its path on the master.
	checkMasterFiles(ctx context.Context, i *Inspector, readCopy func(path string) ([]byte, error)) []Obstacle
	// adaptToHost updates the settings to the address that this host has now.
	adaptToHost(ctx context.Context, i *Inspector, own netip.Prefix, hasAddress func(netip.Addr) bool) error
}

// Traits tells how a kind of control plane behaves.
type Traits struct {
	// OneProgram means that the API server, the datastore and the kubelet are one program. That program, k3s, creates
	// its directories and certificates when it starts, and the unit of the k3s agent may be missing.
	OneProgram bool
	// Pods means that the programs are static pods from images, as with kubeadm. Each master advertises its own address.
	Pods bool
	// Renew is the advice on how to renew the certificates.
	Renew string
	// Advise returns the advice on how to give the API server a flag, by its name in k3s or in kube-apiserver.
	Advise func(flag, value string) string
}

// KindOf returns the kind that a configuration names.
func KindOf(name config.Kind) Kind {
	switch name {
	case config.KindK3s:
		return k3sKind{}
	case config.KindKubeadm:
		return kubeadmKind{}
	}
	return unitsKind{}
}

type (
	k3sKind     struct{}
	kubeadmKind struct{}
	unitsKind   struct{}
)

func (k3sKind) Traits() Traits {
	return Traits{OneProgram: true, Renew: "`sudo relevo update --apply` restarts k3s in turns: when it starts, it renews certificates that end within 90 days",
		Advise: func(flag, value string) string { return k3s.AdviseServer(nil, flag+": "+value) }}
}

func (kubeadmKind) Traits() Traits {
	return Traits{Pods: true, Renew: "`sudo kubeadm certs renew all && sudo systemctl restart " + strings.TrimSuffix(kubeadm.Unit, ".service") + "` on the master, at a quiet moment", Advise: adviseFlag}
}

func (unitsKind) Traits() Traits { return Traits{Renew: "renew it on the master", Advise: adviseFlag} }

func adviseFlag(flag, value string) string { return "give the API server --" + flag + "=" + value }

// description holds what the units, manifests and settings of a control plane say, in one form for all kinds.
type description struct {
	// matchingFlags has, by program, the flags that must be the same on every master. It is empty for kubeadm, whose
	// standbys take the master's manifests.
	matchingFlags map[string]flags.List
	unreadable    bool         // the settings cannot be read
	files         []flags.File // the files that the settings name, which must be the same on every master
	directories   []string     // the directories that must be the same on every master
	ports         []uint16     // the ports on which the API answers, if relevo.yaml does not name all
	bind          netip.Addr   // the address at which the API listens; invalid = unknown
	// flaws lists the settings that keep the control plane from moving to another host.
	flaws []Obstacle
	// fingerprint is a text that changes with every setting that matters for a start.
	fingerprint string
	// sameOnAllHosts means that every host runs with the settings of the fingerprint, and not with its own.
	sameOnAllHosts bool
}

// addFlaw records a setting that keeps the control plane from moving to another host, as a blocking obstacle.
func (d *description) addFlaw(what, do string) {
	d.flaws = append(d.flaws, Obstacle{Blocks: true, What: what, Do: do})
}

// checkBindAddress records the address at which the API listens, which the flag bind gives. It adds a blocking obstacle
// if the API would not be reachable at the virtual IP.
func (d *description) checkBindAddress(bind flags.Flag, vip netip.Addr) {
	d.bind, _ = netip.ParseAddr(cmp.Or(bind.Value, "0.0.0.0"))
	if vip.IsValid() && bind.Value != "" && bind.Value != vip.String() && bind.Value != "0.0.0.0" && bind.Value != "::" {
		d.addFlaw("the API listens at one address, with "+bind.String()+", so nobody reaches it at the virtual IP "+vip.String(), "remove that setting, and restart the control plane")
	}
}

// checkEtcdFlags adds a blocking obstacle for each flag of etcd that relevo does not support: a separate directory for
// the write-ahead log, and a configuration file.
func (d *description) checkEtcdFlags(etcdFlags flags.List) {
	if f := etcdFlags.Last("wal-dir"); f.Value != "" {
		d.addFlaw("etcd keeps its log apart, with "+f.String()+": after a takeover an old log would bring deleted objects back",
			"stop etcd, move that folder to member/wal in its data directory, and remove the setting")
	}
	if f := etcdFlags.Last("config-file"); f.Value != "" {
		d.addFlaw("etcd has its settings in a file, "+f.String()+", which relevo does not read", "write them as flags")
	}
}
