package detect

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/systemd"
)

// board makes a root directory with files.
func board(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for path, text := range files {
		full := filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(full, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// told answers for systemd from the unit files below root; runs names the units that run.
func told(root string, runs ...string) Systemd {
	return Systemd{
		Runs: func(unit string) bool { return slices.Contains(runs, unit) },
		Exec: func(unit string) (e systemd.Exec) {
			for _, dir := range []string{"etc/systemd/system", "usr/lib/systemd/system"} {
				text, err := os.ReadFile(filepath.Join(root, dir, unit))
				if err != nil {
					continue
				}
				e.Path = "/usr/local/bin/program"
				for line := range strings.Lines(strings.ReplaceAll(string(text), "\\\n", " ")) {
					if command, is := strings.CutPrefix(line, "ExecStart="); is {
						e.Args = strings.Fields(strings.NewReplacer("'", "", `"`, "").Replace(command))[1:]
					}
					if file, is := strings.CutPrefix(strings.TrimSpace(line), "EnvironmentFile=-"); is {
						e.EnvironmentFiles = append(e.EnvironmentFiles, file)
					}
				}
			}
			return e
		},
	}
}

const k3sUnitText = "[Service]\nEnvironmentFile=-/etc/systemd/system/k3s.service.env\nExecStart=/usr/local/bin/k3s \\\n    server \\\n\t'--advertise-address' \\\n\t'192.168.1.100' \\\n"

const apiServerPod = "spec:\n  containers:\n  - name: kube-apiserver\n    image: registry.k8s.io/kube-apiserver:v1.34.3\n    command: [kube-apiserver, --advertise-address=192.168.1.10, --secure-port=6443, \"--etcd-servers=https://127.0.0.1:2379\"]\n"

func etcdPod(members string) string {
	return "spec:\n  containers:\n  - name: etcd\n    command:\n    - etcd\n    - --name=n1\n    - --data-dir=/var/lib/etcd\n    - --initial-advertise-peer-urls=https://192.168.1.10:2380\n    - --initial-cluster=" + members + "\n"
}

func TestLook(t *testing.T) {
	const server = "ExecStart=/usr/local/bin/k3s server"
	mem := "MemTotal:        3884372 kB\n"
	for name, c := range map[string]struct {
		files     map[string]string
		kind      Kind
		candidate bool
		problem   string
		vip       string
		runs      string // a unit
	}{
		"nothing": {map[string]string{"proc/meminfo": mem}, Nothing, false, "", "", ""},
		"k3s server": {map[string]string{"proc/meminfo": mem, "etc/systemd/system/k3s.service": k3sUnitText,
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, true, "", "192.168.1.100", ""},
		"k3s server, told by its file": {map[string]string{"etc/systemd/system/k3s.service": "ExecStart=/usr/local/bin/k3s server",
			"etc/rancher/k3s/config.yaml":            "# x\ntls-san:\n  - 192.168.1.101\n  - pi.local\n",
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, true, "", "192.168.1.101", ""},
		"k3s server with a list in a line": {map[string]string{"etc/systemd/system/k3s.service": "ExecStart=/usr/local/bin/k3s server",
			"etc/rancher/k3s/config.yaml":            `tls-san: ["192.168.1.102", x]` + "\n",
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, true, "", "192.168.1.102", ""},
		"k3s server on etcd": {map[string]string{"etc/systemd/system/k3s.service": k3sUnitText,
			"var/lib/rancher/k3s/server/db/etcd/member/wal/0.wal": "x"}, K3sServer, false, "embedded etcd", "192.168.1.100", ""},
		"k3s server on MariaDB": {map[string]string{"etc/systemd/system/k3s.service": k3sUnitText, "etc/systemd/system/k3s.service.env": "K3S_DATASTORE_ENDPOINT='mysql://u@tcp(h)/k'\n",
			"var/lib/rancher/k3s/server/db/x": "x"}, K3sServer, false, "not on this host", "192.168.1.100", ""},
		"k3s agent that can be a server": {map[string]string{"etc/systemd/system/k3s.service": k3sUnitText, "etc/systemd/system/k3s-agent.service": "EnvironmentFile=-/etc/default/k3s-agent\nExecStart=/usr/local/bin/k3s agent\n",
			"etc/default/k3s-agent": "K3S_URL=https://192.168.1.100:6443\n"}, K3sAgent, true, "", "192.168.1.100", ""},
		"k3s agent": {map[string]string{"etc/systemd/system/k3s-agent.service": "x"}, K3sAgent, false, "no unit here runs `k3s server`", "", ""},
		"kubeadm": {map[string]string{"etc/kubernetes/manifests/kube-apiserver.yaml": apiServerPod, "etc/kubernetes/manifests/etcd.yaml": etcdPod("n1=https://192.168.1.10:2380"), "var/lib/etcd/member": "x",
			"etc/kubernetes/admin.conf": "clusters:\r\n- cluster:\r\n    server: https://192.168.1.100:6443\r\n"}, Kubeadm, true, "", "192.168.1.100", ""},
		"kubeadm without an endpoint": {map[string]string{"etc/kubernetes/manifests/.kube-apiserver.yaml": apiServerPod, "etc/kubernetes/manifests/.etcd.yaml": etcdPod("n1=https://192.168.1.10:2380"), "var/lib/etcd/member": "x",
			"etc/kubernetes/admin.conf": "    server: https://192.168.1.10:6443\n"}, Kubeadm, true, "", "", ""},
		"kubeadm with kube-vip": {map[string]string{"etc/kubernetes/manifests/kube-apiserver.yaml": apiServerPod, "etc/kubernetes/manifests/etcd.yaml": etcdPod("n1=https://192.168.1.10:2380"), "var/lib/etcd/member": "x",
			"etc/kubernetes/manifests/vip.yaml": "image: ghcr.io/kube-vip/kube-vip:v1"}, Kubeadm, false, "manifests/vip.yaml moves the address", "", ""},
		"kubeadm with three members": {map[string]string{"etc/kubernetes/manifests/kube-apiserver.yaml": apiServerPod, "etc/kubernetes/manifests/etcd.yaml": etcdPod("n1=https://192.168.1.10:2380,n2=https://192.168.1.11:2380")},
			Kubeadm, false, "has several members", "", ""},
		"kubeadm with etcd elsewhere": {map[string]string{"etc/kubernetes/manifests/kube-apiserver.yaml": apiServerPod}, Kubeadm, false, "its etcd runs elsewhere (https://127.0.0.1:2379)", "", ""},
		"kubeadm with a broken file":  {map[string]string{"etc/kubernetes/manifests/kube-apiserver.yaml": "x"}, Kubeadm, false, "it is no manifest: line 1", "", ""},
		"a node":                      {map[string]string{"etc/kubernetes/kubelet.conf": "x"}, Kubelet, false, "", "", ""},
		"units": {map[string]string{"etc/systemd/system/kine.service": `ExecStart=/usr/bin/kine --endpoint "sqlite:///var/lib/kine/state.db?_journal=WAL"`,
			"usr/lib/systemd/system/kube-apiserver.service": "ExecStart=/usr/bin/kube-apiserver --secure-port=7443", "etc/kubernetes/pki/ca.crt": "x", "etc/kubernetes/relevo.token": "x", "var/lib/kine/state.db": "x"}, Units, true, "", "", ""},
		"units that advertise the virtual IP": {map[string]string{"etc/systemd/system/kine.service": "ExecStart=/usr/bin/kine --endpoint sqlite:///k.db",
			"etc/systemd/system/kube-apiserver.service": "ExecStart=/usr/bin/kube-apiserver --advertise-address=192.168.1.100 --secure-port=6443", "etc/kubernetes/pki/ca.crt": "x", "etc/kubernetes/relevo.token": "x", "k.db": "x"}, Units, true, "", "192.168.1.100", ""},
		"units that advertise an IPv6 address": {map[string]string{"etc/systemd/system/kine.service": "ExecStart=/usr/bin/kine --endpoint sqlite:///k.db",
			"etc/systemd/system/kube-apiserver.service": "ExecStart=/usr/bin/kube-apiserver --advertise-address fd00::1", "etc/kubernetes/pki/ca.crt": "x", "etc/kubernetes/relevo.token": "x", "k.db": "x"}, Units, true, "", "", ""},
		"units that never ran": {map[string]string{"etc/systemd/system/kine.service": `ExecStart=/usr/bin/kine --endpoint "sqlite:///var/lib/kine/state.db?_journal=WAL"`,
			"usr/lib/systemd/system/kube-apiserver.service": "x", "etc/kubernetes/pki/ca.crt": "x", "etc/kubernetes/relevo.token": "x"}, Units, true, "", "", ""},
		"etcd": {map[string]string{"etc/systemd/system/etcd.service": "ExecStart=/usr/bin/etcd --data-dir /srv/etcd", "srv/etcd/member": "x", "etc/kubernetes/pki/ca.crt": "x", "etc/kubernetes/relevo.token": "x",
			"etc/systemd/system/kube-apiserver.service": "ExecStart=/usr/bin/kube-apiserver --etcd-servers=https://127.0.0.1:2379 --etcd-cafile=/e/ca.crt --etcd-certfile=/e/c.crt --etcd-keyfile /e/c.key"}, Units, true, "", "", ""},
		"etcd that never ran": {map[string]string{"etc/systemd/system/etcd.service": "ExecStart=/usr/bin/etcd", "etc/systemd/system/kube-apiserver.service": "ExecStart=/usr/bin/kube-apiserver",
			"etc/kubernetes/pki/ca.crt": "x", "etc/kubernetes/relevo.token": "x"}, Units, true, "", "", ""},
		"etcd with three members": {map[string]string{"etc/systemd/system/etcd.service": "ExecStart=/usr/bin/etcd --initial-cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380", "var/lib/etcd/member": "x",
			"etc/systemd/system/kube-apiserver.service": "x"}, Units, false, "has several members", "", ""},
		"units on a network database": {map[string]string{"etc/systemd/system/kine.service": "ExecStart=/usr/bin/kine --endpoint postgres://x",
			"usr/lib/systemd/system/kube-apiserver.service": "x"}, Units, false, "no SQLite file", "", ""},
		"small": {map[string]string{"proc/meminfo": "MemTotal:         443080 kB\n", "etc/systemd/system/k3s.service": k3sUnitText, "var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, false, "", "192.168.1.100", ""},
		"k3s agent that was a server": {map[string]string{"etc/systemd/system/k3s.service": k3sUnitText, "etc/systemd/system/k3s-agent.service": "x",
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sAgent, false, "was a server once", "", "k3s-agent.service"},
		"k3s server that was an agent": {map[string]string{"etc/systemd/system/k3s.service": k3sUnitText, "etc/systemd/system/k3s-agent.service": "x",
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, true, "", "192.168.1.100", "k3s.service"},
		"k3s server on MariaDB, with an agent's unit": {map[string]string{"etc/systemd/system/k3s.service": "x", "etc/systemd/system/k3s-agent.service": "x",
			"etc/rancher/k3s/config.yaml.d/db.yaml": "datastore-endpoint: mysql://u@tcp(h)/k\n"}, K3sServer, false, "not on this host", "", "k3s.service"},
		"k3s server with its data elsewhere": {map[string]string{"etc/systemd/system/k3s.service": "x", "etc/rancher/k3s/config.yaml": "data-dir: /srv/k3s\n",
			"srv/k3s/server/db/state.db": "x"}, K3sServer, true, "", "", "k3s.service"},
		"k3s server with its data somewhere": {map[string]string{"etc/systemd/system/k3s.service": "x"}, K3sServer, false, "cannot be seen", "", "k3s.service"},
		"k3s server on SQLite with a leftover of etcd": {map[string]string{"etc/systemd/system/k3s.service": server, "var/lib/rancher/k3s/server/db/etcd/config": "x",
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, true, "", "", "k3s.service"},
		"k3s server on another disk and port": {map[string]string{"etc/systemd/system/k3s.service": server + " -d /mnt/ssd/k3s --https-listen-port 7443", "mnt/ssd/k3s/server/db/state.db": "x",
			"etc/rancher/k3s/config.yaml": "node-ip: 192.168.1.20\ntls-san: 192.168.1.20,pi.lan,192.168.1.103\n"}, K3sServer, true, "", "192.168.1.103", "k3s.service"},
		"k3s server on a file of its own": {map[string]string{"etc/systemd/system/k3s.service": server + " --datastore-endpoint=sqlite:///srv/k.db?_journal=WAL", "srv/k.db": "x"}, K3sServer, true, "", "", "k3s.service"},
		"k3s server with a broken file": {map[string]string{"etc/systemd/system/k3s.service": server, "etc/rancher/k3s/config.yaml": "a: b\ntls-san:x\n",
			"var/lib/rancher/k3s/server/db/state.db": "x"}, K3sServer, false, "config.yaml line 2: a blank is missing", "", "k3s.service"},
		"k3s agent by another name": {map[string]string{"etc/systemd/system/k3s-node.service": "ExecStart=/usr/local/bin/k3s agent --server https://192.168.1.100:7443",
			"etc/systemd/system/k3s.service": server}, K3sAgent, true, "", "192.168.1.100", "k3s-node.service"},
		"k3s agent with a second server": {map[string]string{"etc/systemd/system/k3s-agent.service": "ExecStart=/usr/local/bin/k3s agent --server https://192.168.1.100:6443",
			"etc/systemd/system/k3s.service": server, "var/lib/rancher/k3s/server/db/state.db": "x"}, K3sAgent, false, "k3s.service runs beside it, a second server", "192.168.1.100", "k3s-agent.service k3s.service"},
		"k3s server that never ran": {map[string]string{"etc/systemd/system/k3s.service": "x"}, K3sServer, true, "", "", ""},
	} {
		root := board(t, c.files)
		f := Look(root, told(root, strings.Fields(c.runs)...))
		got := ""
		if f.VIP().IsValid() {
			got = f.VIP().String()
		}
		if f.Kind != c.kind || f.Candidate() != c.candidate || got != c.vip || (f.Problem == "") != (c.problem == "") || !strings.Contains(f.Problem, c.problem) {
			t.Errorf("%s: %+v", name, f)
		}
		if f.New != strings.HasSuffix(name, "never ran") {
			t.Errorf("%s: %+v", name, f)
		}
		if want := slices.ContainsFunc(f.Units, func(u string) bool { return slices.Contains(strings.Fields(c.runs), u) }); f.Runs != want {
			t.Errorf("%s: runs: %v, want %v", name, f.Runs, want)
		}
		if f.Problem != "" && f.Do == "" {
			t.Errorf("%s: it says what is wrong, and not what to do", name)
		}
		if !f.Candidate() {
			continue
		}
		vip := netip.MustParsePrefix("192.168.1.250/24")
		text, complete := f.CandidateYAML(vip, NewCluster)
		if !complete {
			t.Errorf("%s: not complete:\n%s", name, text)
		}
		cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\n"+text), "")
		if err != nil || cfg.Candidate == nil || cfg.Candidate.VIP.Address != vip || cfg.Candidate.ControlPlane.Datastore.Path != f.Datastore && f.Datastore != "" || cfg.Candidate.VIP.Port != f.Port ||
			f.Standby != "" && !slices.Equal(cfg.Candidate.ControlPlane.StandbyUnits, []string{f.Standby}) {
			t.Errorf("%s: %v\n%s", name, err, text)
		}
	}
	// Without a virtual IP the port becomes the API's.
	text, _ := Found{Kind: K3sServer, Port: 7443}.CandidateYAML(netip.Prefix{}, NewCluster)
	if cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\n"+text), ""); err != nil || cfg.Candidate.ControlPlane.API.URL != "https://127.0.0.1:7443" {
		t.Errorf("%v\n%s", err, text)
	}
	// If something is not known, the section is a comment that a person completes.
	root := board(t, map[string]string{"etc/systemd/system/kine.service": "ExecStart=kine --endpoint sqlite:///k.db", "etc/systemd/system/kube-apiserver.service": "x"})
	f := Look(root, told(root))
	text, complete := f.CandidateYAML(netip.Prefix{}, NewCluster)
	if cfg, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\n"+text), ""); complete || err != nil || cfg.Candidate != nil {
		t.Errorf("%v %v\n%s", complete, err, text)
	}
	if why := hostRoot(board(t, map[string]string{"proc/cpuinfo": "model name	: ARMv6-compatible processor rev 7 (v6l)\n"})).whyOnlyVoter("arm"); !strings.Contains(why, "ARMv6") {
		t.Errorf("a Zero: %q", why)
	}
}

func TestFree(t *testing.T) {
	own := netip.MustParsePrefix("192.168.1.20/24")
	n := Network{Interface: "eth0", Own: own, Gateway: netip.MustParseAddr("192.168.1.1")}
	asked := 0
	busy := map[string]bool{}
	taken := func(_ context.Context, a netip.Addr) (string, error) {
		asked++
		if busy[a.String()] {
			return "b8:27:eb:00:00:01", nil
		}
		return "", nil
	}
	free := func(n Network) string {
		t.Helper()
		a, err := n.Free(t.Context(), taken)
		if err != nil {
			return err.Error()
		}
		if why := n.WhyNotVIP(a); why != "" {
			t.Errorf("%s was proposed: %s", a, why)
		}
		return a.String()
	}
	if got := free(n); got != "192.168.1.250" {
		t.Error(got)
	}
	busy["192.168.1.250"] = true
	if got := free(n); got != "192.168.1.249" {
		t.Error(got)
	}
	n.DHCP = []Range{{netip.MustParseAddr("192.168.1.100"), netip.MustParseAddr("192.168.1.249")}}
	if got := free(n); got != "192.168.1.99" {
		t.Error(got)
	}
	n.DHCP = nil
	n.Own = netip.MustParsePrefix("192.168.1.245/24")
	if got := free(n.WithGuessedDHCPRange(true)); got != "192.168.1.228" {
		t.Errorf("beside a leased address: %s", got)
	}
	n.Own = netip.MustParsePrefix("10.77.3.9/16")
	if got := free(n); got != "10.77.3.250" {
		t.Error(got)
	}
	n.Own = netip.MustParsePrefix("10.77.3.9/28")
	if got := free(n); got != "10.77.3.14" {
		t.Error(got)
	}
	n.Own = netip.MustParsePrefix("10.77.3.9/30")
	if got := free(n); !strings.Contains(got, "too small") {
		t.Error(got)
	}
	n.Own, asked = own, 0
	taken = func(context.Context, netip.Addr) (string, error) { asked++; return "x", nil }
	if got := free(n); !strings.Contains(got, "no free address") || asked != maxProbes {
		t.Errorf("%s after %d", got, asked)
	}
	taken = func(context.Context, netip.Addr) (string, error) { return "", errors.New("no such device") }
	if got := free(n); !strings.Contains(got, "no such device") {
		t.Error(got)
	}
	for a, want := range map[string]string{"192.168.1.20": "own", "192.168.1.1": "router", "192.168.1.0": "network's own", "192.168.1.255": "broadcast", "192.168.2.9": "not in this", "fe80::1": "IPv4", "192.168.1.9": ""} {
		if why := n.WhyNotVIP(netip.MustParseAddr(a)); (why == "") != (want == "") || !strings.Contains(why, want) {
			t.Errorf("%s: %q", a, why)
		}
	}
}

// TestTwoNetworks checks the virtual IP of a host with cable and Wi-Fi.
func TestTwoNetworks(t *testing.T) {
	cable := Network{Interface: "eth0", Own: netip.MustParsePrefix("10.0.0.20/24"), Gateway: netip.MustParseAddr("10.0.0.1")}
	n := Network{Interface: "wlan0", Own: netip.MustParsePrefix("192.168.1.20/24"), Beside: []Network{cable}}
	for a, want := range map[string]string{"10.0.0.100": "eth0", "192.168.1.100": "wlan0", "10.0.0.20": "it is this host's own address", "192.168.1.20": "it is this host's own address",
		"10.0.0.1": "it is the router's address", "10.9.9.9": "it is in no network of this host: 192.168.1.0/24 on wlan0, 10.0.0.0/24 on eth0"} {
		ip := netip.MustParseAddr(a)
		at, _ := n.Of(ip)
		if why := n.WhyNotVIP(ip); why != want && (why != "" || at.Interface != want) {
			t.Errorf("%s: %q on %s, want %s", a, why, at.Interface, want)
		}
	}
	noDHCP := Network{Interface: "eth0", Own: netip.MustParsePrefix("169.254.7.9/16")}
	if a, err := noDHCP.Free(t.Context(), func(context.Context, netip.Addr) (string, error) { return "", nil }); a.String() != "169.254.255.250" || err != nil {
		t.Errorf("on a switch without DHCP: %v, %v", a, err)
	}
}

func TestDHCP(t *testing.T) {
	root := board(t, map[string]string{
		"etc/dnsmasq.conf":             "# dhcp-range=1.1.1.1,1.1.1.9\ndhcp-range=192.168.1.50,192.168.1.150,12h\n",
		"etc/dnsmasq.d/x.conf":         "dhcp-range=set:a,10.0.0.9,10.0.0.20\ndhcp-range=10.0.0.9,10.0.0.2\n",
		"run/systemd/netif/leases/2":   "ADDRESS=192.168.1.20\n",
		"var/lib/dhcpcd/wlan0.lease":   "\x02",
		"var/lib/dhcp/dhclient.leases": "lease {\n fixed-address 192.168.1.21;\n}\n",
	})
	got := DHCPRanges(root)
	if len(got) != 2 || !got[0].Contains(netip.MustParseAddr("192.168.1.150")) || got[0].Contains(netip.MustParseAddr("192.168.1.151")) || got[1].From.String() != "10.0.0.9" {
		t.Errorf("%v", got)
	}
	for _, c := range []struct {
		ifname string
		index  int
		own    string
		want   bool
	}{{"eth0", 2, "192.168.1.20", true}, {"eth0", 2, "192.168.1.9", false}, {"eth1", 3, "192.168.1.21", true}, {"wlan0", 4, "10.0.0.1", true}} {
		if got := Leased(root, c.ifname, c.index, netip.MustParseAddr(c.own)); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
