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
func (e examiner) hasKubeadm() bool {
	_, err := kubeadm.Read(e.kubeadmDir(), "kube-apiserver")
	return !errors.Is(err, fs.ErrNotExist)
}

func (e examiner) kubeadmDir() string { return filepath.Join(string(e.hostRoot), kubeadm.Dir) }

// findVIPManifest returns the path of a static pod's manifest that mentions kube-vip or keepalived; "" = there is none.
// Such a pod moves the address of the API between hosts, as relevo would.
func (e examiner) findVIPManifest() string {
	paths, _ := filepath.Glob(filepath.Join(e.kubeadmDir(), "manifests", "[^.]*"))
	for _, path := range paths {
		hostPath := strings.TrimPrefix(path, string(e.hostRoot))
		if text := e.read(hostPath); bytes.Contains(text, []byte("kube-vip")) || bytes.Contains(text, []byte("keepalived")) {
			return hostPath
		}
	}
	return ""
}

// describeKubeadm describes a control plane that `kubeadm init` made. It sets Problem if relevo cannot manage it, as
// with an external or multi-member etcd, or with another program that moves the API's address.
func (e examiner) describeKubeadm() Found {
	f := Found{
		Kind:      Kubeadm,
		What:      "a control plane made by kubeadm, with etcd",
		Unit:      kubeadm.KubeletUnit,
		Units:     []string{kubeadm.Unit},
		Datastore: "/var/lib/etcd",
		Port:      6443,
	}
	apiServer, err := kubeadm.Read(e.kubeadmDir(), "kube-apiserver")
	if err != nil {
		f.Problem = err.Error()
		f.Do = "correct the manifest"
		return f
	}
	if port, err := strconv.Atoi(apiServer.Flag("secure-port")); err == nil {
		f.Port = port
	}
	owner, err := kubeadm.Owner(e.kubeadmDir())
	etcd, _ := kubeadm.Read(e.kubeadmDir(), "etcd")
	f.Datastore = cmp.Or(etcd.DataDir(), f.Datastore)
	const pki = kubeadm.Dir + "/pki/etcd/"
	f.Etcd = &Etcd{URL: kubeadm.EtcdURL, CA: pki + "ca.crt", Cert: pki + "healthcheck-client.crt", Key: pki + "healthcheck-client.key"}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		f.What = "a control plane made by kubeadm"
		f.Problem = "its etcd runs elsewhere (" + apiServer.Flag("etcd-servers") + "), and so looks after itself"
		f.Do = "this host can vote and announce; its control plane stays as it is"
	case err != nil:
		f.Problem = err.Error()
		f.Do = "correct the manifest"
	case strings.Contains(etcd.Flag("initial-cluster"), ",") || etcd.Flag("initial-cluster-state") == "existing":
		f.RejectMultiMemberEtcd()
	case e.findVIPManifest() != "":
		f.Problem = "the static pod " + e.findVIPManifest() + " moves the address of the API, as relevo would"
		f.Do = "move that file away, wait until its pod has ended, and run this command again"
	case !e.exists(filepath.Join(f.Datastore, "member")):
		f.New = !e.Runs(kubeadm.KubeletUnit)
	}
	if endpoint := usableAddr(kubeadm.Endpoint(e.kubeadmDir()).Hostname()); endpoint.IsValid() && endpoint != owner.Address {
		f.KnownAPIAddresses = []netip.Addr{endpoint}
	}
	return f
}
