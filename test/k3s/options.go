package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v2"
)

const defaultDataDir = "/var/lib/rancher/k3s"

// options holds the settings of both commands, from flags, environment and configuration files.
type options struct {
	dataDir, token, agentToken, url string
	advertise, nodeIP, nodeName     string
	port, adminFile, datastore      string
	serviceCIDR, clusterCIDR        string
	tlsSAN, kubeletArgs             []string
	disableAgent                    bool
}

// The keys that k3s v1.37.4 accepts and this program ignores. ! marks those that need no value.
// The list has to be complete, because an agent exits on any other key.
const (
	nodeKeys = "debug! v vmodule log l alsologtostderr! token-file with-node-id! node-label node-taint " +
		"image-credential-provider-bin-dir image-credential-provider-config docker! container-runtime-endpoint default-runtime " +
		"image-service-endpoint disable-default-registry-endpoint! pause-image snapshotter private-registry airgap-extra-registry " +
		"bind-address node-external-ip node-internal-dns node-external-dns resolv-conf flannel-iface flannel-conf flannel-cni-conf " +
		"vpn-auth vpn-auth-file kube-proxy-arg protect-kernel-defaults! enable-pprof! rootless! prefer-bundled-bin! selinux! lb-server-port " +
		"apiserver-lb-policy nonroot-devices!"
	agentKeys  = "disable-apiserver-lb!"
	serverKeys = "advertise-port tls-san-security! service-node-port-range cluster-dns cluster-domain flannel-backend flannel-ipv6-masq! " +
		"flannel-external-ip! egress-selector-mode servicelb-namespace write-kubeconfig-mode write-kubeconfig-group helm-job-image " +
		"agent-token-file cluster-init! cluster-reset! cluster-reset-restore-path kube-apiserver-arg etcd-arg kube-controller-manager-arg kube-scheduler-arg " +
		"kube-cloud-controller-manager-arg kine-tls! datastore-cafile datastore-certfile datastore-keyfile etcd-expose-metrics! " +
		"etcd-disable-snapshots! etcd-snapshot-name etcd-snapshot-schedule-cron etcd-snapshot-retention etcd-snapshot-dir etcd-snapshot-compress! etcd-s3! " +
		"etcd-s3-endpoint etcd-s3-endpoint-ca etcd-s3-skip-ssl-verify! etcd-s3-access-key etcd-s3-secret-key etcd-s3-bucket etcd-s3-region etcd-s3-folder " +
		"etcd-s3-proxy etcd-s3-config-secret etcd-s3-insecure! etcd-s3-timeout default-local-storage-path disable disable-scheduler! disable-cloud-controller! " +
		"disable-kube-proxy! disable-network-policy! disable-helm-controller! disable-apiserver! disable-controller-manager! disable-etcd! embedded-registry! " +
		"supervisor-metrics! system-default-registry secrets-encryption! kube-controller-arg kube-cloud-controller-arg " +
		"apiserver-bind-address apiserver-port supervisor-port etcd-s3-bucket-lookup-type etcd-s3-retention etcd-s3-session-token " +
		"etcd-snapshot-reconcile-interval etcd-snapshot-restrictions helm-controller-arg secrets-encryption-provider write-kubeconfig-name"
)

// many is a flag that may be given several times.
type many []string

func (m *many) String() string     { return strings.Join(*m, ",") }
func (m *many) Set(s string) error { *m = append(*m, strings.Split(s, ",")...); return nil }

// unused is a flag that is accepted and ignored.
type unused struct{ bare bool }

func (unused) String() string     { return "" }
func (unused) Set(string) error   { return nil }
func (u unused) IsBoolFlag() bool { return u.bare }

// parse turns the configuration files into flags in front of those on the command line, so that
// lists from both are joined. A server skips unknown keys, an agent exits on them.
func parse(cmd string, args []string) (*options, error) {
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	o := &options{}
	f := flag.NewFlagSet(cmd, flag.ContinueOnError)
	str := func(p *string, env, value string, names ...string) {
		if v := os.Getenv(env); env != "" && v != "" {
			value = v
		}
		for _, n := range names {
			f.StringVar(p, n, value, "")
		}
	}
	var config string
	str(&config, "K3S_CONFIG_FILE", "/etc/rancher/k3s/config.yaml", "config", "c")
	str(&o.dataDir, "K3S_DATA_DIR", defaultDataDir, "data-dir", "d")
	str(&o.token, "K3S_TOKEN", "", "token", "t")
	str(&o.nodeIP, "", "", "node-ip", "i")
	str(&o.nodeName, "K3S_NODE_NAME", host, "node-name")
	str(&o.url, "K3S_URL", "", "server", "s")
	f.Func("kubelet-arg", "", func(arg string) error {
		o.kubeletArgs = append(o.kubeletArgs, "--"+strings.TrimLeft(arg, "-"))
		return nil
	})
	known := nodeKeys + " " + agentKeys
	if cmd == "server" {
		str(&o.agentToken, "K3S_AGENT_TOKEN", "", "agent-token")
		str(&o.datastore, "K3S_DATASTORE_ENDPOINT", "", "datastore-endpoint")
		str(&o.advertise, "", "", "advertise-address")
		str(&o.port, "", "6443", "https-listen-port")
		str(&o.adminFile, "K3S_KUBECONFIG_OUTPUT", "/etc/rancher/k3s/k3s.yaml", "write-kubeconfig", "o")
		str(&o.serviceCIDR, "", "10.43.0.0/16", "service-cidr")
		str(&o.clusterCIDR, "", "10.42.0.0/16", "cluster-cidr")
		f.Var((*many)(&o.tlsSAN), "tls-san", "")
		f.BoolVar(&o.disableAgent, "disable-agent", false, "")
		known = nodeKeys + " " + serverKeys
	}
	for k := range strings.FieldsSeq(known) {
		name, bare := strings.CutSuffix(k, "!")
		f.Var(unused{bare}, name, "")
	}
	if unpacked := filepath.Base(os.Args[0]) == "k3s-"+cmd; !unpacked && slices.Contains(args, "--help") {
		return o, f.Parse(args) // the launcher of a release answers by itself
	}
	read, err := fromFiles(configOf(args))
	if err != nil {
		return nil, err
	}
	if cmd == "server" {
		read = slices.DeleteFunc(read, func(a string) bool {
			key, _, _ := strings.Cut(strings.TrimLeft(a, "-"), "=")
			skip := f.Lookup(key) == nil
			if skip {
				fmt.Fprintf(os.Stderr, "k3s: Unknown flag --%s found in config.yaml, skipping\n", key)
			}
			return skip
		})
	}
	return o, f.Parse(append(read, args...))
}

// checkNetworks refuses pod networks that do not parse.
func (o *options) checkNetworks() error {
	isComma := func(r rune) bool { return r == ',' }
	for _, network := range strings.FieldsFunc(o.clusterCIDR, isComma) {
		if _, err := netip.ParsePrefix(network); err != nil {
			return fmt.Errorf("invalid cluster-cidr %s: %w", network, err)
		}
	}
	return nil
}

// configOf returns the configuration file. The environment variable wins over --config.
func configOf(args []string) string {
	if v := os.Getenv("K3S_CONFIG_FILE"); v != "" {
		return v
	}
	for i, a := range args {
		for _, name := range []string{"--config", "-c"} {
			if v, ok := strings.CutPrefix(a, name+"="); ok {
				return v
			}
			if a == name && i+1 < len(args) {
				return args[i+1]
			}
		}
	}
	return "/etc/rancher/k3s/config.yaml"
}

// fromFiles turns the file, and then those in FILE.d, into flags. A key in a later file
// replaces that in an earlier one, unless it ends in +.
func fromFiles(path string) (args []string, err error) {
	paths := []string{path}
	more, err := os.ReadDir(path + ".d")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range more {
		if ext := strings.ToLower(filepath.Ext(e.Name())); !e.IsDir() && (ext == ".yaml" || ext == ".yml") {
			paths = append(paths, filepath.Join(path+".d", e.Name()))
		}
	}
	var order []string
	values := map[string][]string{}
	for _, p := range paths {
		text, err := os.ReadFile(p)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		var keys yaml.MapSlice // keeps the order, and repeated keys
		if err := yaml.Unmarshal(text, &keys); err != nil {
			return nil, fmt.Errorf("%s: %w", p, err)
		}
		for _, kv := range keys {
			key, more := strings.CutSuffix(flagValue(kv.Key), "+")
			if !slices.Contains(order, key) {
				order = append(order, key)
			}
			if !more {
				values[key] = nil
			}
			list, ok := kv.Value.([]any)
			if !ok {
				list = []any{kv.Value}
			}
			for _, v := range list {
				values[key] = append(values[key], flagValue(v))
			}
		}
	}
	for _, key := range order {
		for _, v := range values[key] {
			args = append(args, "--"+key+"="+v)
		}
	}
	return args, nil
}

// flagValue returns a YAML value as k3s writes it on a command line.
func flagValue(v any) string {
	if v == nil {
		return ""
	}
	return strings.TrimSpace(fmt.Sprint(v))
}
