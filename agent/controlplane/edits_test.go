package controlplane

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
)

// kubeadmMaster is a master at 10.0.0.1 whose manifests a person edits.
type kubeadmMaster struct {
	*k3sHost                        // for its files and units
	flags    map[string][][2]string // by component
	mounts   map[string][][2]string // in the container, on the host
	style    int
}

func newKubeadmMaster(t *testing.T) *kubeadmMaster {
	return &kubeadmMaster{k3sHost: newK3sHost(t), mounts: map[string][][2]string{"etcd": {{"/var/lib/etcd", "/var/lib/etcd"}}},
		flags: map[string][][2]string{
			"etcd": {{"name", "pi1"}, {"data-dir", "/var/lib/etcd"}, {"initial-advertise-peer-urls", "https://10.0.0.1:2380"}, {"initial-cluster", "pi1=https://10.0.0.1:2380"},
				{"listen-client-urls", "https://127.0.0.1:2379,https://10.0.0.1:2379"}},
			"kube-apiserver": {{"advertise-address", "10.0.0.1"}, {"etcd-servers", "https://127.0.0.1:2379"}},
		}}
}

func (m *kubeadmMaster) add(component, flag, value string) {
	m.flags[component] = append(m.flags[component], [2]string{flag, value})
}

// read returns a manifest in one of the ways in which people write them.
func (m *kubeadmMaster) read(path string) ([]byte, error) {
	name, is := strings.CutSuffix(filepath.Base(path), ".yaml")
	if !is {
		return nil, os.ErrNotExist
	}
	var args, mounts, volumes []string
	for _, f := range m.flags[name] {
		args = append(args, fmt.Sprintf([]string{"--%s=%s", `"--%s=%s"`, "'--%s'\n    - '%s' # ñ", `"--%s=%s"`}[m.style%4], f[0], f[1]))
	}
	for i, v := range m.mounts[name] {
		mounts, volumes = append(mounts, fmt.Sprintf("{name: v%d, mountPath: %q}", i, v[0])), append(volumes, fmt.Sprintf("{name: v%d, hostPath: {path: %q}}", i, v[1]))
	}
	command := "\n    - " + strings.Join(append([]string{name}, args...), "\n    - ")
	if m.style%4 == 3 {
		command = " [" + name + "]\n    args: [" + strings.Join(args, ", ") + "]"
	}
	text := fmt.Sprintf("# edited\nspec:\n  hostNetwork: true\n  containers:\n  - name: %s\n    image: r/%[1]s:1\n    livenessProbe: {httpGet: {host: 10.0.0.1}}\n    command:%s\n    volumeMounts: [%s]\n  volumes: [%s]\n",
		name, command, strings.Join(mounts, ", "), strings.Join(volumes, ", "))
	if m.style >= 4 {
		text = "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")
	}
	return []byte(text), nil
}

func (m *kubeadmMaster) config() InspectorConfig {
	return InspectorConfig{Kind: config.KindKubeadm, Root: m.dir, Systemd: m, VIP: m.cfg.VIP, Port: 6443, Datastore: "/var/lib/etcd",
		CanCopy: func(path string) bool { return strings.HasPrefix(path, m.dir+"/etc/kubernetes/") },
		Own:     func() netip.Addr { return netip.MustParseAddr("10.0.0.2") },
		RunImageList: func(context.Context, []string) (string, error) {
			return "r/etcd:1 r/kube-apiserver:1 r/kube-controller-manager:1 r/kube-scheduler:1", nil
		}}
}

// outcome tells what an edit must lead to.
type outcome struct {
	blocks string   // a part of the reason; "" = it can be carried over
	has    string   // a value that the standby's API server or etcd has
	files  []string // that the standby needs
}

var kubeadmEdits = []func(m *kubeadmMaster) outcome{
	func(m *kubeadmMaster) outcome {
		m.mounts["etcd"][0][1] = "/mnt/ssd/etcd"
		return outcome{blocks: "/mnt/ssd/etcd (/etc/kubernetes/manifests/etcd.yaml line"}
	},
	func(m *kubeadmMaster) outcome { // the same directory, seen elsewhere
		m.mounts["etcd"][0][0] = "/data"
		m.add("etcd", "data-dir", "/data/")
		return outcome{}
	},
	func(m *kubeadmMaster) outcome {
		m.add("etcd", "wal-dir", "/var/lib/etcd/log")
		return outcome{blocks: "--wal-dir"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("kube-apiserver", "bind_address", "10.0.0.1")
		return outcome{blocks: "--bind-address=10.0.0.1 (/etc/kubernetes/manifests/kube-apiserver.yaml line"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("kube-apiserver", "secure-port", "8443")
		return outcome{blocks: "port 8443"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("etcd", "listen-metrics-urls", "http://[fd00::1]:2381")
		return outcome{blocks: "names fd00::1, which another host does not have"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("etcd", "advertise-client-urls", "https://pi1:2379")
		return outcome{has: "https://pi2:2379"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("kube-scheduler", "bind-address", "10.0.0.1")
		return outcome{has: "10.0.0.2"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("kube-apiserver", "service-account-issuer", "https://10.0.0.1:6443")
		return outcome{has: "https://10.0.0.1:6443"}
	},
	func(m *kubeadmMaster) outcome {
		m.add("kube-apiserver", "oidc-issuer-url", "https://10.0.0.1/dex")
		m.add("kube-apiserver", "oidc-ca-file", "/oidc/ca.pem")
		m.mounts["kube-apiserver"] = append(m.mounts["kube-apiserver"], [2]string{"/oidc", m.dir + "/opt/dex"})
		return outcome{has: "https://10.0.0.1/dex", files: []string{m.write("opt/dex/ca.pem", "ca")}}
	},
	func(m *kubeadmMaster) outcome {
		keys, link := m.write("etc/kubernetes/enc/2026.yaml", "keys"), m.dir+"/etc/kubernetes/enc/now.yaml"
		if err := os.Symlink("2026.yaml", link); err != nil {
			m.t.Fatal(err)
		}
		m.add("kube-apiserver", "encryption-provider-config", "/enc/now.yaml")
		m.mounts["kube-apiserver"] = append(m.mounts["kube-apiserver"], [2]string{"/enc", m.dir + "/etc/kubernetes/enc"})
		return outcome{files: []string{keys, link}}
	},
	func(m *kubeadmMaster) outcome {
		m.add("kube-apiserver", "admission-control-config-file", "/rules/all.yaml")
		m.add("kube-apiserver", "audit-log-path", "/rules/audit.log")
		m.write("etc/kubernetes/rules/audit.log", "written, and never copied")
		m.mounts["kube-apiserver"] = append(m.mounts["kube-apiserver"], [2]string{"/rules", m.dir + "/etc/kubernetes/rules"})
		return outcome{files: []string{m.write("etc/kubernetes/rules/all.yaml", "plugins: [{name: a, path: a.yaml}]"),
			m.write("etc/kubernetes/rules/a.yaml", "kubeConfigFile: /rules/hook.conf"), m.write("etc/kubernetes/rules/hook.conf", "")}}
	},
}

// TestEditedKubeadm edits manifests at random. Either master and standby name each setting that cannot be carried
// over, or the standby's files describe the same control plane.
func TestEditedKubeadm(t *testing.T) {
	for seed := range uint64(150) {
		r, m := rand.New(rand.NewPCG(seed, 34)), newKubeadmMaster(t)
		m.style = r.IntN(8)
		var want []outcome
		for _, i := range r.Perm(len(kubeadmEdits))[:r.IntN(5)] {
			want = append(want, kubeadmEdits[i](m))
		}
		for _, path := range kubeadm.Manifests() {
			text, _ := m.read(path)
			m.write(path, string(text))
		}
		master := NewInspector(m.config())
		refusal, blocks := fmt.Sprint(master.Flaws(t.Context())), fmt.Sprint(NewInspector(m.config()).CheckMasterFiles(t.Context(), m.read))
		carried := true
		for _, w := range want {
			carried = carried && w.blocks == ""
			if !strings.Contains(refusal, w.blocks) || !strings.Contains(blocks, w.blocks) {
				t.Errorf("seed %d: want %q; init says %s, and the standby %s", seed, w.blocks, refusal, blocks)
			}
		}
		if !carried {
			continue
		}
		plane, err := kubeadm.ReadPlane(m.read, kubeadm.Components...)
		if err == nil {
			plane, err = plane.ForHost(kubeadm.Board{Name: "pi2", Address: netip.MustParseAddr("10.0.0.2")})
		}
		if err != nil || refusal+blocks != "[][]" {
			t.Fatalf("seed %d: %v; init says %s, and the standby %s", seed, err, refusal, blocks)
		}
		var values, files []string
		for _, c := range kubeadm.Components {
			for _, f := range plane.Pod(c).Flags {
				values = append(values, f.Value)
			}
		}
		for _, w := range append(want, outcome{has: "pi2=https://10.0.0.2:2380"}, outcome{has: "pi2"}, outcome{has: "https://127.0.0.1:2379,https://10.0.0.2:2379"}) {
			if files = append(files, w.files...); w.has != "" && !slices.Contains(values, w.has) {
				t.Errorf("seed %d: the standby lacks %s in %q", seed, w.has, values)
			}
		}
		facts, _ := master.Look(t.Context())
		covered := master.ExtraCopiedPaths()
		for _, f := range facts.Files { // the standby is this host, so it has them until they go
			covered = append(covered, f.Path)
			before := len(fileDifferences(facts))
			if err := os.Remove(f.Path); err != nil || before != 0 || len(fileDifferences(facts)) != 1 {
				t.Errorf("seed %d: %s does not block exactly where it is missing (%v)", seed, f.Path, err)
			}
		}
		slices.Sort(files)
		if slices.Sort(covered); !slices.Equal(files, covered) {
			t.Errorf("seed %d: copied or compared are %q, want %q", seed, covered, files)
		}
	}
}

// TestEditedK3s gives a master's k3s random settings. A standby without them is blocked, unless they change nothing
// in the cluster, and is not once it has taken what `join` offers.
func TestEditedK3s(t *testing.T) {
	edits := []struct {
		line   string
		blocks bool
	}{
		{"flannel-backend: wireguard-native", true}, {"disable: [traefik, servicelb]", true}, {"secrets-encryption: yes", true}, {"secrets-encryption-provider: secretbox", true},
		{"cluster-cidr: 10.50.0.0/16,fd50::/56", true}, {"flannel-ipv6-masq: true", true}, {"cluster-domain: 'home.arpa'", true},
		{"kube-apiserver-arg:\n- oidc-groups-claim=a,b\n- 'service-account-issuer=https://10.0.0.1:6443'\n- v=2", true},
		{"service-node-port-range: 80-32767", true}, {"kube-controller-arg: [terminated-pod-gc-threshold=10]", true}, {"disable-scheduler: on", true},
		{"supervisor-port: 9345", true}, {"helm-job-image: mirror.lan/helm:1", true}, {`helm-controller-arg: ['job-resources={"a":1,"b":2}', threads=1]`, true},
		{"kube-scheduler-arg: [v=2]", false}, {"disable-network-policy: false", false}, {"write-kubeconfig-mode: '644'", false},
	}
	for seed := range uint64(60) {
		r, master, standby := rand.New(rand.NewPCG(seed, 34)), newK3sHost(t), newK3sHost(t)
		text, blocks := "", false
		for _, i := range r.Perm(len(edits))[:r.IntN(4)] {
			text, blocks = text+edits[i].line+"\n", blocks || edits[i].blocks
		}
		master.write("etc/config.yaml.d/own.yaml", strings.ReplaceAll(text, "\n", []string{"\n", "\r\n"}[r.IntN(2)]))
		theirs, _ := NewInspector(master.cfg).Look(t.Context())
		own, _ := NewInspector(standby.cfg).Look(t.Context())
		if got := Compare(own, theirs); slices.ContainsFunc(got, func(f Obstacle) bool { return f.Blocks }) != blocks {
			t.Errorf("seed %d: with\n%s the standby finds %+v", seed, text, got)
		}
		plan, err := k3s.Separate(standby.dir, "k3s.service", rooted(t, standby), own.server.MissingSharedFlags(theirs.SharedK3sSettings())...)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for path, text := range plan.Files {
			standby.write(path, string(text))
		}
		own, _ = NewInspector(standby.cfg).Look(t.Context())
		if got := Compare(own, theirs); len(got) > 0 {
			t.Errorf("seed %d: after %q the standby finds %+v", seed, plan.Added, got)
		}
	}
}

// TestFlannelVariables: every k3s agent takes these from the server's environment, so a standby needs the master's.
func TestFlannelVariables(t *testing.T) {
	for _, c := range []struct {
		name, master, standby string
		blocks, copied        bool
	}{
		{"port and VNI", "K3S_FLANNEL_VXLAN_PORT='4789'\nK3S_FLANNEL_VXLAN_VNI=4096\n", "K3S_DEBUG=false", true, true},
		{"direct routing", "K3S_FLANNEL_VXLAN_DIRECT_ROUTING=true\n", "", true, true},
		{"the defaults", "K3S_FLANNEL_VXLAN_PORT=8472\n", "K3S_FLANNEL_VXLAN_VNI=1\n", false, false},
		{"only on the standby", "", "K3S_FLANNEL_VXLAN_PORT=4789\n", true, false},
		{"another value", "K3S_FLANNEL_VXLAN_VNI=2\n", "K3S_FLANNEL_VXLAN_VNI=3\n", true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			const file = "/etc/k3s.service.env"
			look := func(h *k3sHost, env string) Facts {
				h.write(file, env)
				unit := h.units["k3s.service"]
				unit.EnvironmentFiles = []string{h.dir + file}
				h.units["k3s.service"] = unit
				facts, _ := NewInspector(h.cfg).Look(t.Context())
				return facts
			}
			standby := newK3sHost(t)
			theirs := look(newK3sHost(t), c.master)
			own := look(standby, c.standby)
			obstacles := Compare(own, theirs)
			if slices.ContainsFunc(obstacles, func(o Obstacle) bool { return o.Blocks }) != c.blocks {
				t.Fatalf("the standby finds %+v", obstacles)
			}
			advised := c.standby + "\n"
			for _, o := range obstacles {
				line, where, _ := strings.Cut(strings.TrimPrefix(o.Do, "write `"), "`")
				if advised += line + "\n"; where != " at the end of "+standby.dir+file {
					t.Errorf("the advice is %q", o.Do)
				}
			}
			plan, err := k3s.Separate("/", "k3s.service", own.server, own.server.MissingSharedFlags(theirs.SharedK3sSettings())...)
			if err != nil || plan.Empty() == c.copied {
				t.Fatalf("the plan adds %q: %v", plan.Added, err)
			}
			if text := string(plan.Files[standby.dir+file]); c.copied && (!strings.HasPrefix(text, c.standby) || len(Compare(look(standby, text), theirs)) > 0) {
				t.Errorf("the copy does not help:\n%s", text)
			}
			if copies, err := plan.Write("/"); err != nil || len(copies) > 0 {
				t.Errorf("a file with a token is copied: %v, %v", copies, err)
			}
			if got := Compare(look(standby, advised), theirs); len(got) > 0 {
				t.Errorf("after the advice the standby finds %+v", got)
			}
			for _, bad := range [][]string{{"1\nK3S_URL=https://pi9:6443"}, {""}, {"1", "2"}, nil} {
				if got := own.server.MissingSharedFlags(map[string][]string{"K3S_FLANNEL_VXLAN_VNI": bad, "K3S_TOKEN": {"1"}}); got != nil {
					t.Errorf("%q is copied as %q", bad, got)
				}
			}
		})
	}
}

// rooted returns the settings of a host's server as they are seen below its own directory.
func rooted(t *testing.T, h *k3sHost) *k3s.Settings {
	e := h.units["k3s.service"]
	e.Environment = []string{"K3S_CONFIG_FILE=/etc/config.yaml"}
	s, err := k3s.Read(h.dir, e)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
