package doctor

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/status/firewall"
	"relevo.dev/relevo/systemd"
)

func TestClusterNetworks(t *testing.T) {
	server, err := k3s.Read(t.TempDir(), systemd.Exec{Args: []string{"server", "--cluster-cidr=10.52.0.0/16,fd00:52::/56"}})
	if err != nil {
		t.Fatal(err)
	}
	root := fstest.MapFS{"run/flannel/subnet.env": {Data: []byte("FLANNEL_NETWORK=10.62.0.0/16\nFLANNEL_SUBNET=10.62.1.1/24\n")}}
	for want, found := range map[string]detect.Found{
		"[10.52.0.0/16 fd00:52::/56 10.43.0.0/16]": {Server: server},
		"[10.62.0.0/16]": {Kind: detect.K3sAgent},
	} {
		if got := fmt.Sprint(clusterNetworks(root, found)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestUfw(t *testing.T) {
	const advice = "sudo ufw allow from 10.52.0.0/16"
	root := fstest.MapFS{"usr/sbin/ufw": {}, "etc/ufw/ufw.conf": {Data: []byte("ENABLED=yes\n")}, "etc/ufw/user6.rules": {}}
	for rule, want := range map[string]string{
		"allow any any 0.0.0.0/0 any 10.52.0.0/16 in":                    "",
		"allow_log any any 0.0.0.0/0 any 10.0.0.0/8 in comment=706f6473": "",
		"allow any any 0.0.0.0/0 any 0.0.0.0/0 in_cni0":                  "",
		"allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth0":                  advice,
		"allow any any 0.0.0.0/0 any 10.42.0.0/16 in":                    advice,
		"allow any any 0.0.0.0/0 any 10.52.0.0/24 in":                    advice,
		"allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 in":                        advice,
		"route:allow any any 0.0.0.0/0 any 10.52.0.0/16 in":              advice,
	} {
		root["etc/ufw/user.rules"] = &fstest.MapFile{Data: []byte("### tuple ### " + rule + "\n")}
		trusted, err := ufwTrusted(root)
		if f := ufw.judge(parseNetworks("10.52.0.0/16"), trusted, err); f.Do != want {
			t.Errorf("%s: %+v", rule, f)
		}
	}
	for policy, want := range map[string]bool{"DROP": true, "ACCEPT": false} {
		root["etc/default/ufw"] = &fstest.MapFile{Data: fmt.Appendf(nil, "DEFAULT_INPUT_POLICY=%q\n", policy)}
		if firewall.UFWFilters(root) != want {
			t.Errorf("with the policy %s, want filtering: %v", policy, want)
		}
	}
}

func TestFirewalld(t *testing.T) {
	const zones = "public (active)\n  target: default\n  interfaces: cni0\n  sources: 10.53.0.0/16\n  rich rules: \n\n" +
		"trusted (active)\n  target: ACCEPT\n  interfaces: \n  sources: 10.1.1.1 10.52.0.0/16\n  rich rules: \n\n"
	f := firewalld.judge(parseNetworks("10.52.0.0/16", "10.53.0.0/16"), firewalldTrusted(zones), nil)
	if f.Do != "sudo firewall-cmd --permanent --zone=trusted --add-source=10.53.0.0/16 && sudo firewall-cmd --reload" {
		t.Errorf("%+v", f)
	}
}

func TestSavedRules(t *testing.T) {
	path := t.TempDir() + "/nftables.conf"
	for text, want := range map[string]int{"flush ruleset\r\ntable arp relevo_lease {\r\n}": 1, "# table inet relevo_gate\ntable inet filter {}": 0} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := checkSavedRules(path); len(got) != want {
			t.Errorf("%q: %+v", text, got)
		}
	}
}

func TestJudgeGate(t *testing.T) {
	if f := judgeKernelFence(errors.New("nf_tables is not available")); f.Result != api.FindingWarning || !strings.Contains(f.What, "cannot end the lease") {
		t.Errorf("without nftables: %+v", f)
	}
	if f := judgeGate(errors.New("the kernel lacks tcp_diag")); f.Result != api.FindingWarning || !strings.Contains(f.Do, "modprobe") {
		t.Errorf("without a module: %+v", f)
	}
	if f := judgeGate(gate.ErrNotProbed); f.Result != api.FindingUnknown {
		t.Errorf("without root: %+v", f)
	}
}
