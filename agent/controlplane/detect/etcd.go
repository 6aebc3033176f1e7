package detect

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
)

// Etcd tells how to reach an etcd on this host. Its data directory is in Found.Datastore.
type Etcd struct{ URL, CA, Cert, Key string }

// RejectMultiMemberEtcd records in f that relevo cannot manage this control plane, because its etcd has several
// members. Such a cluster is highly available by itself.
func (f *Found) RejectMultiMemberEtcd() {
	f.Problem = "its etcd has several members, and so looks after itself"
	f.Do = "this host can vote and announce; its control plane stays as it is"
}

// unitFlag returns the value of a flag of a unit's command, or of the environment variable that etcd takes
// instead; "" = neither is there.
func (e examiner) unitFlag(unit, name string) string {
	command := e.Exec(unit)
	if match := regexp.MustCompile(`(?:^|\s)--` + name + `[ =]"?([^\s"]+)`).FindStringSubmatch(strings.Join(command.Args, " ")); match != nil {
		return match[1]
	}
	variable := "ETCD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "="
	for _, assignment := range command.Environment {
		if value, ok := strings.CutPrefix(assignment, variable); ok {
			return value
		}
	}
	return ""
}

// describeEtcd completes f for a control plane whose datastore is etcd.service. It takes the URL and the certificates
// from the flags of the API server, so the operator need not configure them. It rejects an etcd with several members.
func (e examiner) describeEtcd(f *Found) {
	const apiUnit = "kube-apiserver.service"
	dir := cmp.Or(e.unitFlag("etcd.service", "data-dir"), "/var/lib/etcd")
	url, _, several := strings.Cut(e.unitFlag(apiUnit, "etcd-servers"), ",")
	f.Etcd = &Etcd{
		URL:  cmp.Or(url, "http://127.0.0.1:2379"),
		CA:   e.unitFlag(apiUnit, "etcd-cafile"),
		Cert: e.unitFlag(apiUnit, "etcd-certfile"),
		Key:  e.unitFlag(apiUnit, "etcd-keyfile"),
	}
	f.Datastore = dir
	f.New = !e.exists(filepath.Join(dir, "member")) && !e.Runs("etcd.service")
	if several || strings.Contains(e.unitFlag("etcd.service", "initial-cluster"), ",") {
		f.RejectMultiMemberEtcd()
	}
}

// configKeys returns the keys of the section `datastore` in relevo.yaml for this etcd, whose data is in dir.
func (e *Etcd) configKeys(dir string) []string {
	keys := []string{"kind: etcd", fmt.Sprintf("path: %q", dir), fmt.Sprintf("url: %q", e.URL)}
	for _, k := range []struct{ name, value string }{{"ca_file", e.CA}, {"client_cert_file", e.Cert}, {"client_key_file", e.Key}} {
		if k.value != "" {
			keys = append(keys, fmt.Sprintf("%s: %q", k.name, k.value))
		}
	}
	return keys
}
