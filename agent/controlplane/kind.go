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

// Kind holds all that differs between k3s, kubeadm and own units.
type Kind interface {
	Traits() Traits
	// describe reads from units, manifests and settings what would run on this host.
	describe(i *Inspector, execs map[string]systemd.Exec) description
	// inspect finds what is wrong beyond the flaws of the description, and adds to facts.
	inspect(ctx context.Context, i *Inspector, execs map[string]systemd.Exec, facts *Facts) []Obstacle
	// copied finds what keeps this host from working with the master's files, which kept reads by path.
	copied(ctx context.Context, i *Inspector, kept func(path string) ([]byte, error)) []Obstacle
	// makeOwn fits the settings to the address that this host has now.
	makeOwn(ctx context.Context, i *Inspector, own netip.Prefix, has func(netip.Addr) bool) error
}

// Traits tells how a kind of control plane behaves.
type Traits struct {
	// OneProgram means that the API server, the datastore and the node's agent are one program. It makes its
	// folders and its certificates when it starts, and the unit of its agent may be missing.
	OneProgram bool
	// Pods means that the programs are static pods from images. Each master advertises its own address.
	Pods bool
	// Renew tells how certificates are renewed.
	Renew string
	// Advise tells how to give the API server a flag, by its name in k3s or in kube-apiserver.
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

// description tells what a control plane is.
type description struct {
	// alike has, by program, the flags that must be the same on every master, where each host has settings of its own.
	alike   map[string]flags.List
	unknown bool         // the settings cannot be read
	reads   []flags.File // that must be the same on every master
	folders []string     // likewise
	ports   []uint16     // on which the API answers, if relevo.yaml does not name all
	bind    netip.Addr   // at which the API listens; invalid = unknown
	// flaws lists the settings that keep it from moving to another host.
	flaws []Obstacle
	// all has every setting that matters for a start, and is the same on every host if shared.
	all    string
	shared bool
}

// flaw notes a setting that cannot be carried over.
func (d *description) flaw(what, do string) {
	d.flaws = append(d.flaws, Obstacle{Blocks: true, What: what, Do: do})
}

// listens checks where the API listens: bind is the flag with its address.
func (d *description) listens(bind flags.Flag, vip netip.Addr) {
	d.bind, _ = netip.ParseAddr(cmp.Or(bind.Value, "0.0.0.0"))
	if vip.IsValid() && bind.Value != "" && bind.Value != vip.String() && bind.Value != "0.0.0.0" && bind.Value != "::" {
		d.flaw("the API listens at one address, with "+bind.String()+", so nobody reaches it at the virtual IP "+vip.String(), "remove that setting, and restart the control plane")
	}
}

// etcd checks the settings of an etcd.
func (d *description) etcd(l flags.List) {
	if f := l.Last("wal-dir"); f.Value != "" {
		d.flaw("etcd keeps its log apart, with "+f.String()+": after a takeover an old log would bring deleted objects back",
			"stop etcd, move that folder to member/wal in its data directory, and remove the setting")
	}
	if f := l.Last("config-file"); f.Value != "" {
		d.flaw("etcd has its settings in a file, "+f.String()+", which relevo does not read", "write them as flags")
	}
}
