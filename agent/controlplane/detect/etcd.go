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

// SeveralMembers makes an etcd with several members a problem.
func (f *Found) SeveralMembers() {
	f.Problem, f.Do = "its etcd has several members, and so looks after itself", "this host can vote and announce; its control plane stays as it is"
}

// flag returns the value of a flag of a unit's command, or of the environment variable that etcd takes
// instead; "" = neither is there.
func (l examiner) flag(unit, name string) string {
	e := l.Exec(unit)
	if m := regexp.MustCompile(`(?:^|\s)--` + name + `[ =]"?([^\s"]+)`).FindStringSubmatch(strings.Join(e.Args, " ")); m != nil {
		return m[1]
	}
	variable := "ETCD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "="
	for _, v := range e.Environment {
		if value, ok := strings.CutPrefix(v, variable); ok {
			return value
		}
	}
	return ""
}

// etcd completes f for a control plane whose datastore is the service etcd. The API server is told how to
// reach it, so relevo needs no settings of its own.
func (l examiner) etcd(f *Found) {
	const api = "kube-apiserver.service"
	dir := cmp.Or(l.flag("etcd.service", "data-dir"), "/var/lib/etcd")
	url, _, several := strings.Cut(l.flag(api, "etcd-servers"), ",")
	f.Etcd = &Etcd{cmp.Or(url, "http://127.0.0.1:2379"), l.flag(api, "etcd-cafile"), l.flag(api, "etcd-certfile"), l.flag(api, "etcd-keyfile")}
	f.Datastore = dir
	f.New = !l.exists(filepath.Join(dir, "member")) && !l.Runs("etcd.service")
	if several || strings.Contains(l.flag("etcd.service", "initial-cluster"), ",") {
		f.SeveralMembers()
	}
}

// keys returns the keys of the configuration's section.
func (e *Etcd) keys(dir string) []string {
	keys := []string{"kind: etcd", fmt.Sprintf("path: %q", dir), fmt.Sprintf("url: %q", e.URL)}
	for _, k := range []struct{ name, value string }{{"ca_file", e.CA}, {"client_cert_file", e.Cert}, {"client_key_file", e.Key}} {
		if k.value != "" {
			keys = append(keys, fmt.Sprintf("%s: %q", k.name, k.value))
		}
	}
	return keys
}
