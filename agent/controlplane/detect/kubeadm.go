package detect

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
)

// hasKubeadm reports whether kubeadm made a control plane on this host.
func (l examiner) hasKubeadm() bool {
	_, err := kubeadm.Read(l.kubeadmDir(), "kube-apiserver")
	return !errors.Is(err, fs.ErrNotExist)
}

func (l examiner) kubeadmDir() string { return filepath.Join(string(l.hostRoot), kubeadm.Dir) }

// movesAddress returns the manifest of a program that gives the address of the API to a host; "" = none.
func (l examiner) movesAddress() string {
	all, _ := filepath.Glob(filepath.Join(l.kubeadmDir(), "manifests", "[^.]*"))
	for _, path := range all {
		inside := strings.TrimPrefix(path, string(l.hostRoot))
		if text := l.read(inside); bytes.Contains(text, []byte("kube-vip")) || bytes.Contains(text, []byte("keepalived")) {
			return inside
		}
	}
	return ""
}

// kubeadm describes a control plane that `kubeadm init` made.
func (l examiner) kubeadm() Found {
	f := Found{Kind: Kubeadm, What: "a control plane made by kubeadm, with etcd", Unit: kubeadm.KubeletUnit, Units: []string{kubeadm.Unit}, Datastore: "/var/lib/etcd", Port: 6443}
	api, err := kubeadm.Read(l.kubeadmDir(), "kube-apiserver")
	if err != nil {
		f.Problem, f.Do = err.Error(), "correct the manifest"
		return f
	}
	if p, err := strconv.Atoi(api.Flag("secure-port")); err == nil {
		f.Port = p
	}
	own, err := kubeadm.Owner(l.kubeadmDir())
	etcd, _ := kubeadm.Read(l.kubeadmDir(), "etcd")
	f.Datastore = cmp.Or(etcd.DataDir(), f.Datastore)
	const pki = kubeadm.Dir + "/pki/etcd/"
	f.Etcd = &Etcd{kubeadm.EtcdURL, pki + "ca.crt", pki + "healthcheck-client.crt", pki + "healthcheck-client.key"}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		f.What, f.Problem, f.Do = "a control plane made by kubeadm", "its etcd runs elsewhere ("+api.Flag("etcd-servers")+"), and so looks after itself", "this host can vote and announce; its control plane stays as it is"
	case err != nil:
		f.Problem, f.Do = err.Error(), "correct the manifest"
	case strings.Contains(etcd.Flag("initial-cluster"), ",") || etcd.Flag("initial-cluster-state") == "existing":
		f.SeveralMembers()
	case l.movesAddress() != "":
		f.Problem, f.Do = "the static pod "+l.movesAddress()+" moves the address of the API, as relevo would", "move that file away, wait until its pod has ended, and run this command again"
	case !l.exists(filepath.Join(f.Datastore, "member")):
		f.New = !l.Runs(kubeadm.KubeletUnit)
	}
	if a := usableAddr(kubeadm.Endpoint(l.kubeadmDir()).Hostname()); a.IsValid() && a != own.Address {
		f.Told = []netip.Addr{a}
	}
	return f
}
