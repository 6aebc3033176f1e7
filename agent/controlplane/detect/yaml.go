package detect

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/controlplane/k3s"
)

// CandidateYAML returns the section `candidate:` of relevo.yaml for the control plane that was found, preceded by the
// Node's name if k3s sets one; it has no virtual IP if vip is invalid. If something could not be found out, complete is
// false and the section is a comment, for a person to complete.
func (f Found) CandidateYAML(vip netip.Prefix, features Features) (text string, complete bool) {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	if s := cmp.Or(f.Agent, f.Server); s != nil && s.Get("node-name") != "" && s.Get("with-node-id") != "true" {
		line("# The name that k3s gives this host's Node.")
		line("kubernetes: {node: %q}\n", strings.ToLower(s.Get("node-name")))
	}
	line("# This host can run the control plane: %s.", f.What)
	line("candidate:")
	complete = true
	if f.Kind == K3sServer || f.Kind == K3sAgent {
		line("  # Units, datastore, identity and API of k3s are known: `relevo config show`.")
		line("  control_plane: {%s}", strings.Join(f.k3sKeys(vip.IsValid()), ", "))
	} else if f.Kind == Kubeadm {
		line("  # The rest follows from its manifests: `relevo config show`.")
		line("  control_plane: {kind: kubeadm}")
	} else {
		complete = f.API.CA != "" && (f.API.Token != "" || f.API.Cert != "")
		line("  control_plane:")
		line("    kind: units")
		line("    # in the order of their start")
		line("    units: [%s]", strings.Join(f.Units, ", "))
		if e := f.Etcd; e == nil {
			line("    datastore: {kind: kine, path: %q}", f.Datastore)
		} else {
			line("    datastore: {%s}", strings.Join(e.configKeys(f.Datastore), ", "))
		}
		line("    # everything that makes two masters the same: CA, keys, tokens")
		line("    identity: [%s]", quotedList(f.Identity))
		line("    api:")
		line("      url: %s", f.API.URL)
		line("      ca_file: %q", cmp.Or(f.API.CA, "/etc/kubernetes/pki/ca.crt"))
		if f.API.Cert != "" {
			line("      client_cert_file: %q", f.API.Cert)
			line("      client_key_file: %q", f.API.Key)
		} else {
			line("      token_file: %q", cmp.Or(f.API.Token, "/etc/kubernetes/relevo.token"))
		}
	}
	if vip.IsValid() {
		line("  # An unused address of this network, which follows the master. Keep it out of what")
		line("  # the router gives away.")
		line("  vip: {address: %s, port: %d}", vip, cmp.Or(f.Port, 6443))
	}
	b.WriteString(features.YAML())
	if complete {
		return b.String(), true
	}
	return "#" + strings.ReplaceAll(strings.TrimSuffix(b.String(), "\n"), "\n", "\n#") + "\n", false
}

// k3sKeys returns the entries ("key: value") of control_plane in relevo.yaml for k3s: its kind, and whatever differs
// from a standard installation. The API's port follows from that of the virtual IP, if there is one.
func (f Found) k3sKeys(hasVIP bool) []string {
	keys := []string{"kind: k3s"}
	if f.DataDir != "" {
		keys = append(keys, fmt.Sprintf("data_dir: %q", f.DataDir))
	}
	if len(f.Units) > 0 && f.Units[0] != k3sUnit {
		keys = append(keys, "units: ["+f.Units[0]+"]")
	}
	if f.Standby != "" && f.Standby != k3sAgentUnit {
		keys = append(keys, "standby_units: ["+f.Standby+"]")
	}
	if f.Datastore != "" && f.Datastore != filepath.Join(cmp.Or(f.DataDir, k3s.DataDir), "server/db/state.db") {
		keys = append(keys, fmt.Sprintf("datastore: {path: %q}", f.Datastore))
	}
	if !hasVIP && f.Port != 0 && f.Port != 6443 {
		keys = append(keys, fmt.Sprintf("api: {url: %q}", "https://127.0.0.1:"+strconv.Itoa(f.Port)))
	}
	return keys
}

// quotedList returns the strings in quotes, with commas between them, for a YAML list.
func quotedList(list []string) string {
	out := make([]string, len(list))
	for i, s := range list {
		out[i] = fmt.Sprintf("%q", s)
	}
	return strings.Join(out, ", ")
}

// Features are the settings of a candidate that are on in a new cluster, and otherwise follow the master.
type Features struct{ PodFailover bool }

// NewCluster has the features of a new cluster.
var NewCluster = Features{PodFailover: true}

// YAML returns the last lines of the section `candidate:` in relevo.yaml: pod failover if f has it, and always
// synchronous replication.
func (f Features) YAML() (text string) {
	if f.PodFailover {
		text += podFailoverYAML
	}
	return text + synchronousYAML
}

const podFailoverYAML = `  # The pods of a lost host leave the endpoints within seconds, and those without data are replaced.
  pod_failover: true
`

const synchronousYAML = `  # No acknowledged write is lost in a failover. Each answer of the API waits for the standbys
  # that have this, so set it to false on one with Wi-Fi.
  replica: {synchronous: true}
`
