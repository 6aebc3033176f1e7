package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/util/yamlread"
)

// Default locations of k3s.
const (
	k3sDataDir = "/var/lib/rancher/k3s"
	k3sUnit    = "k3s.service"
	k3sAgent   = "k3s-agent.service"
	k3sPort    = 6443
	k3sNodeDir = "/etc/rancher/node" // the password of this node
	k3sConfDir = "/etc/rancher/k3s"  // also has settings of this node alone, such as node-ip and node-name
)

// Paths of sections.
const (
	candidatePath = "candidate"
	controlPath   = "candidate.control_plane"
	vipPath       = "candidate.vip"
)

// controlPlane checks the keys that the kind of the control plane requires or excludes, and
// fills in what follows from the kind.
func (d *decoder) controlPlane(c *Config) {
	n := d.nodes[controlPath]
	if n == nil || n.Kind != yaml.MappingNode || d.failed(controlPath+".kind") {
		return
	}
	switch cp := &c.Candidate.ControlPlane; cp.Kind {
	case KindUnits:
		d.etcd(cp)
		d.requireUnits(cp)
	case KindK3s:
		if cp.Datastore.Kind == DatastoreEtcd {
			d.Fail(d.nodes[controlPath+".datastore"], controlPath+".datastore.kind", "is etcd, and only a k3s with SQLite has a single master: remove the key")
		}
		d.k3s(c, cp)
	case KindKubeadm:
		d.kubeadm(cp)
	}
}

// given reports whether a file has this key of the control plane.
func (d *decoder) given(key string) bool { return d.nodes[controlPath+"."+key] != nil }

func (d *decoder) requireUnits(cp *ControlPlane) {
	if cp.DataDir != "" {
		d.Fail(d.nodes[controlPath+".data_dir"], controlPath+".data_dir", "is only for kind k3s, and this is kind units: remove it, or write `kind: k3s`")
	}
	missing := func(section, key string) {
		path := controlPath + "." + key
		if !d.given(key) && !d.failed(path) {
			d.Fail(d.nodes[section], path, "is missing")
		}
	}
	missing(controlPath, "units")
	for _, s := range []struct{ section, key string }{{"datastore", "path"}, {"api", "url"}} {
		if s.section == "datastore" && cp.Datastore.Kind == DatastoreEtcd {
			continue // its path has a default
		}
		missing(controlPath, s.section)
		if at := d.nodes[controlPath+"."+s.section]; at != nil && at.Kind == yaml.MappingNode {
			missing(controlPath+"."+s.section, s.section+"."+s.key)
		}
	}
}

// Where etcd is, unless the file says otherwise.
const (
	etcdDataDir = "/var/lib/etcd"
	etcdURL     = "http://127.0.0.1:2379"
)

// etcd fills in where the datastore is, and checks the keys that only etcd has.
func (d *decoder) etcd(cp *ControlPlane) {
	const path = controlPath + ".datastore"
	s := &cp.Datastore
	if s.Kind != DatastoreEtcd {
		for _, k := range []struct{ name, value string }{{"url", s.URL}, {"ca_file", s.CAFile}, {"client_cert_file", s.ClientCertFile}, {"client_key_file", s.ClientKeyFile}} {
			if k.value != "" {
				d.Fail(d.nodes[path+"."+k.name], path+"."+k.name, "is only for kind etcd, and this is kind %s: remove it, or write `kind: etcd`", s.Kind)
			}
		}
		return
	}
	if s.Path == "" && !d.failed(path+".path") {
		s.Path = etcdDataDir
	}
	if s.URL == "" && !d.failed(path+".url") {
		s.URL = etcdURL
	}
	if strings.HasPrefix(s.URL, "https:") && s.CAFile == "" && !d.failed(path+".ca_file") {
		d.Fail(d.nodes[path], path+".ca_file", "is missing: the agent needs etcd's CA to recognise it")
	}
	if (s.ClientCertFile == "") != (s.ClientKeyFile == "") && !d.failed(path+".client_cert_file") && !d.failed(path+".client_key_file") {
		d.Fail(d.nodes[path], path, "client_cert_file and client_key_file are needed together")
	}
}

// k3s fills in the paths, units and credentials of a k3s server, following its own layout below
// the data directory.
func (d *decoder) k3s(c *Config, cp *ControlPlane) {
	fill := func(p *string, v string) { *p = cmp.Or(*p, v) }
	fill(&cp.DataDir, k3sDataDir)
	server := filepath.Join(cp.DataDir, "server")
	if !d.given("units") {
		cp.Units = []string{k3sUnit}
	}
	if !d.given("standby_units") && !slices.Contains(cp.Units, k3sAgent) {
		cp.StandbyUnits = []string{k3sAgent}
	}
	if !d.given("datastore.path") {
		cp.Datastore.Path = filepath.Join(server, "db", "state.db")
	}
	if !d.given("api.grace") {
		cp.API.Grace = 2 * time.Minute // k3s is one large program, and stands still until the kernel has killed a pod that leaks memory
	}
	// A list that names the token or the keys is the whole identity. Any other is added to it.
	needed := func(id string) bool {
		return within(filepath.Join(server, "token"), id) || within(filepath.Join(server, "tls"), id)
	}
	if !slices.ContainsFunc(cp.Identity, needed) {
		cp.Identity = withAdded([]string{
			filepath.Join(server, "token"), filepath.Join(server, "agent-token"),
			filepath.Join(server, "tls"), filepath.Join(server, "cred"), filepath.Join(server, "manifests"),
		}, cp.Identity)
	}
	d.k3sIdentity(cp, server)
	a, port := &cp.API, k3sPort
	if v := c.Candidate.VIP; v != nil && v.Port != 0 {
		port = v.Port
	}
	if !d.given("api.url") {
		a.URL = "https://127.0.0.1:" + strconv.Itoa(port)
	}
	tls := filepath.Join(server, "tls")
	if !d.given("api.ca_file") {
		a.CAFile = filepath.Join(tls, "server-ca.crt")
	}
	if a.TokenFile == "" && a.ClientCertFile == "" && a.ClientKeyFile == "" {
		a.ClientCertFile, a.ClientKeyFile = filepath.Join(tls, "client-admin.crt"), filepath.Join(tls, "client-admin.key")
	}
	a.StartByBoard = !d.given("api.start_timeout")
}

// k3sIdentity checks a list from the file: without some entries a standby would be another
// cluster, and with others two nodes would be the same.
func (d *decoder) k3sIdentity(cp *ControlPlane, server string) {
	const path = controlPath + ".identity"
	if d.failed(path) {
		return
	}
	for _, need := range []string{filepath.Join(server, "token"), filepath.Join(server, "tls")} {
		if !slices.ContainsFunc(cp.Identity, func(id string) bool { return within(need, id) }) {
			d.Fail(d.nodes[path], path, "lacks %s: without it a standby would start another cluster; remove the key identity to copy everything that k3s needs", need)
		}
	}
	for i, id := range cp.Identity {
		for _, own := range []struct{ path, what string }{
			{k3sNodeDir, "the password of this node"},
			{k3sConfDir, "the settings of this node alone (node-ip, node-name)"},
			{filepath.Join(cp.DataDir, "agent"), "this node's own certificates and images"},
		} {
			if within(own.path, id) || within(id, own.path) {
				d.Fail(d.nodes[path+"="+id], fmt.Sprintf("%s[%d]", path, i), "%s would copy %s to other nodes: remove it from the list", yamlread.Quote(id), own.what)
			}
		}
	}
}

// MayMiss lists the paths of Identity that need not exist: k3s has an agent-token only if its
// agents have a token of their own, and manifests unless all were switched off. `k3s certificate
// rotate` leaves a file for the next start, which removes it.
func (cp *ControlPlane) MayMiss() []string {
	switch cp.Kind {
	case KindUnits:
		return nil
	case KindKubeadm:
		_, mayMiss := kubeadm.Identity()
		return mayMiss
	}
	server := filepath.Join(cp.DataDir, "server")
	return []string{filepath.Join(server, "agent-token"), filepath.Join(server, "manifests"), filepath.Join(server, "tls", "dynamic-cert-regenerate")}
}

// Needed lists files that the identity must contain. If one is missing, k3s makes a new one and
// is then another cluster: the token decrypts what the datastore keeps of the other files, and
// agents trust the CAs.
func (cp *ControlPlane) Needed() []string {
	switch cp.Kind {
	case KindUnits:
		return nil
	case KindKubeadm:
		return kubeadm.RequiredFiles()
	}
	var out []string
	for _, f := range []string{
		"token", "tls/server-ca.crt", "tls/server-ca.key", "tls/client-ca.crt", "tls/client-ca.key",
		"tls/request-header-ca.crt", "tls/request-header-ca.key", "tls/service.key",
	} {
		out = append(out, filepath.Join(cp.DataDir, "server", f))
	}
	return out
}

// Stored lists the directories of Identity whose files k3s compares with its datastore when it
// starts, by their modification times.
func (cp *ControlPlane) Stored() []string {
	if cp.Kind != KindK3s {
		return nil
	}
	server := filepath.Join(cp.DataDir, "server")
	return []string{filepath.Join(server, "tls"), filepath.Join(server, "cred")}
}

// Applied lists the directories of Identity whose files the control plane applies to the cluster,
// whatever they are. k3s does this with its manifests at each start.
func (cp *ControlPlane) Applied() []string {
	if cp.Kind != KindK3s {
		return nil
	}
	return []string{filepath.Join(cp.DataDir, "server", "manifests")}
}

// Hidden has the files of Identity that would start the control plane, each with the path at which it waits:
// the kubelet runs a manifest as soon as it is there.
func (cp *ControlPlane) Hidden() map[string]string {
	if cp.Kind != KindKubeadm {
		return nil
	}
	out := map[string]string{}
	for _, m := range kubeadm.Manifests() {
		out[m] = kubeadm.Hidden(m)
	}
	return out
}

// CanCopy reports whether a standby takes a file that the master's control plane reads, although Identity does not
// name it. It must lie in a directory of a control plane, and be nothing that a node has for itself.
func (cp *ControlPlane) CanCopy(path string) bool {
	own := []string{cp.Datastore.Path, cp.Datastore.Path + "-wal", cp.Datastore.Path + "-shm", k3sNodeDir, "/var/lib/kubelet", kubeadm.Dir + "/kubelet.conf", kubeadm.Dir + "/manifests"}
	for _, name := range []string{"config.yaml", "config.yaml.d", "server.yaml", "server.yaml.d", "k3s.yaml"} {
		own = append(own, filepath.Join(k3sConfDir, name))
	}
	for _, name := range []string{"agent", "data", "server/db"} {
		own = append(own, filepath.Join(cmp.Or(cp.DataDir, k3sDataDir), name))
	}
	return (usualPlace.MatchString(path) || cp.DataDir != "" && within(path, cp.DataDir)) &&
		!slices.ContainsFunc(own, func(o string) bool { return o != "" && (within(path, o) || within(o, path)) })
}
