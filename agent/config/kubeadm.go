package config

import (
	"cmp"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
)

// kubeadm fills in what follows from the files that kubeadm writes. They are in the same places on each host,
// so a key that says otherwise is refused. Only etcd's data may lie elsewhere, and the identity may be larger.
func (d *decoder) kubeadm(cp *ControlPlane) {
	pki := filepath.Join(kubeadm.Dir, "pki")
	known := *cp
	known.DataDir, known.Units, known.StandbyUnits = "", []string{kubeadm.Unit}, []string{}
	known.Identity, _ = kubeadm.Identity()
	known.Identity = withAdded(known.Identity, cp.Identity)
	known.Datastore = Datastore{Kind: DatastoreEtcd, Path: cmp.Or(cp.Datastore.Path, etcdDataDir), URL: kubeadm.EtcdURL, CAFile: filepath.Join(pki, "etcd/ca.crt"),
		ClientCertFile: filepath.Join(pki, "etcd/healthcheck-client.crt"), ClientKeyFile: filepath.Join(pki, "etcd/healthcheck-client.key")}
	for _, k := range []struct {
		key  string
		same bool
	}{
		{"data_dir", cp.DataDir == ""}, {"units", slices.Equal(cp.Units, known.Units)}, {"standby_units", len(cp.StandbyUnits) == 0},
		{"datastore", cp.Datastore == known.Datastore || cp.Datastore == Datastore{Kind: DatastoreEtcd, Path: cp.Datastore.Path} ||
			!d.given("datastore.kind") && cp.Datastore == Datastore{Kind: DatastoreKine, Path: cp.Datastore.Path}},
	} {
		if d.given(k.key) && !k.same {
			d.Fail(d.nodes[controlPath+"."+k.key], controlPath+"."+k.key, "follows from kind kubeadm: remove the key")
		}
	}
	*cp = known
	cp.pathByManifest, cp.portByManifest = !d.given("datastore.path"), !d.given("api.url")
	a := &cp.API
	if !d.given("api.url") {
		a.URL = "https://127.0.0.1:6443"
	}
	if u, err := url.Parse(a.URL); err == nil && isLoopback(u.Hostname()) {
		a.ServerName = "kubernetes" // kubeadm's certificate does not name 127.0.0.1
	}
	if !d.given("api.ca_file") {
		a.CAFile = filepath.Join(pki, "ca.crt")
	}
	// Earlier releases wrote the kubelet's client certificate into the files of standbys. Since kubeadm 1.33.12
	// that is no administrator.
	if a.TokenFile == "" && (a.ClientCertFile == "" && a.ClientKeyFile == "" || a.ClientCertFile == filepath.Join(pki, "apiserver-kubelet-client.crt")) {
		a.ClientCertFile, a.ClientKeyFile = kubeadmAdmin, kubeadmAdmin
	}
	if !d.given("api.grace") {
		a.Grace = 2 * time.Minute // the kubelet takes more than half a minute to restart a changed API server
	}
	a.StartByBoard = !d.given("api.start_timeout")
}

const kubeadmAdmin = kubeadm.Dir + "/admin.conf"

// withAdded returns the paths that a kind knows, and those from the file that lie in none of them.
func withAdded(known, given []string) []string {
	for _, path := range given {
		if !slices.ContainsFunc(known, func(k string) bool { return within(path, k) }) {
			known = append(known, path)
		}
	}
	return known
}

// applyManifests takes from kubeadm's manifests in dir what the file leaves open. A host without any keeps the
// defaults.
func (c *Config) applyManifests(dir string) {
	if c.Candidate == nil || c.Candidate.ControlPlane.Kind != KindKubeadm {
		return
	}
	cp := &c.Candidate.ControlPlane
	plane, err := kubeadm.ReadPlane(kubeadm.LocalManifestReader(dir), kubeadm.Components...)
	if err != nil {
		return
	}
	if cp.pathByManifest {
		cp.Datastore.Path = cmp.Or(plane.DataDir(), cp.Datastore.Path)
	}
	if cp.portByManifest {
		cp.API.URL = "https://127.0.0.1:" + strconv.Itoa(plane.Port())
	}
}
