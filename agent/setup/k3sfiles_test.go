package setup

import (
	"bufio"
	"bytes"
	"context"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

// k3sBoard returns a host with both units of k3s, which share one config.yaml.
func k3sBoard(t *testing.T, config string) (root string, found detect.Found) {
	t.Helper()
	root = t.TempDir()
	path := filepath.Join(root, k3s.ConfigFile)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	return root, k3sFound(t, root)
}

func k3sFound(t *testing.T, root string) detect.Found {
	t.Helper()
	var told []string
	if text, err := os.ReadFile(filepath.Join(root, "etc/systemd/system/k3s.service.d/40-config.conf")); err == nil {
		_, v, _ := strings.Cut(string(text), "Environment=")
		told = []string{strings.TrimSpace(v)}
	}
	return detect.Look(root, detect.Systemd{
		Runs: func(unit string) bool { return unit == "k3s.service" },
		Exec: func(unit string) systemd.Exec {
			switch unit {
			case "k3s.service":
				return systemd.Exec{Path: "/usr/local/bin/k3s", Args: []string{"server"}, Environment: told}
			case "k3s-agent.service":
				return systemd.Exec{Path: "/usr/local/bin/k3s", Args: []string{"agent"}}
			}
			return systemd.Exec{}
		},
	})
}

func TestK3sFiles(t *testing.T) {
	const old = "# mine\nnode-name: n1\ntls-san: [192.168.1.250]\nadvertise-address: 192.168.1.250\n"
	home := func(own string, dhcp ...detect.Range) func(string) (detect.Network, error) {
		return func(string) (detect.Network, error) {
			return detect.Network{Own: netip.MustParsePrefix(own), DHCP: dhcp}, nil
		}
	}
	all := detect.Range{From: netip.MustParseAddr("192.168.1.1"), To: netip.MustParseAddr("192.168.1.254")}
	for name, c := range map[string]struct {
		config, answer string
		yes            bool
		survey         func(string) (detect.Network, error)
		says           string
		left           string // content of config.yaml at the end
		server         string // a part of the server's file; "" = there is none
	}{
		"a person agrees":     {old, "\n", false, home("192.168.1.20/24"), "tls-san (/etc/rancher/k3s/config.yaml line 3)", "# mine\nnode-name: n1\nnode-ip: 192.168.1.20\n", "tls-san: [192.168.1.250]\nadvertise-address: 192.168.1.250\n"},
		"a person does not":   {old, "no\n", false, home("192.168.1.20/24"), "Write these files, and keep copies of the old ones", old, ""},
		"nobody is there":     {old, "", false, home("192.168.1.20/24"), "there is no terminal to ask on", old, ""},
		"--yes":               {"node-ip: 192.168.1.20\n", "", true, home("192.168.1.20/24"), "sudo systemctl restart k3s.service", "node-ip: 192.168.1.20\n", "tls-san: [192.168.1.250]\nadvertise-address: 192.168.1.250\n"},
		"a leased address":    {"", "", true, home("192.168.1.20/24", all), "reserve 192.168.1.20 for this\nhost in the router", "", "tls-san: [192.168.1.250]\n"},
		"a reserved address":  {"", "yes\n\n", false, home("192.168.1.20/24", all), "Does the router always give 192.168.1.20 to this host [no]", "node-ip: 192.168.1.20\n", "tls-san: [192.168.1.250]\n"},
		"what it cannot do":   {"{tls-san: x, node-name: n1}\n", "", true, home("192.168.1.20/24"), "By hand, write `tls-san: [192.168.1.250]` into /etc/rancher/k3s/server.yaml", "{tls-san: x, node-name: n1}\n", ""},
		"what k3s can't read": {"tls-san:x\n", "", true, home("192.168.1.20/24"), "line 1: a blank is missing", "tls-san:x\n", ""},
	} {
		t.Run(name, func(t *testing.T) {
			root, found := k3sBoard(t, c.config)
			reloaded := 0
			var out bytes.Buffer
			k := k3sFiles{root: root, Yes: c.yes, Out: &out, reload: func(context.Context) error { reloaded++; return nil }}
			if c.answer != "" {
				k.In = bufio.NewReader(strings.NewReader(c.answer))
			}
			vip := netip.MustParseAddr("192.168.1.250")
			if err := k.propose(found, vip, c.survey); err != nil {
				t.Fatal(err)
			}
			if text, _ := os.ReadFile(filepath.Join(root, k3s.ConfigFile)); string(text) != c.config {
				t.Fatalf("it was changed before this host is a member: %q", text)
			}
			if err := k.carryOut(t.Context()); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(out.String(), c.says) {
				t.Errorf("it says %s", &out)
			}
			text, _ := os.ReadFile(filepath.Join(root, k3s.ConfigFile))
			if string(text) != c.left {
				t.Errorf("config.yaml is %q", text)
			}
			kept, err := os.ReadFile(filepath.Join(root, k3s.ConfigFile+".before-relevo"))
			if changed := c.left != c.config; changed != (err == nil) || changed && string(kept) != c.config {
				t.Errorf("kept is %q, %v", kept, err)
			}
			server, err := os.Stat(filepath.Join(root, k3s.ServerFile))
			if (c.server != "") != (err == nil) || reloaded != 0 && c.server == "" {
				t.Fatalf("%v, systemd was reloaded %d times", err, reloaded)
			}
			if c.server == "" {
				return
			}
			if text, _ := os.ReadFile(filepath.Join(root, k3s.ServerFile)); !strings.Contains(string(text), c.server) || server.Mode() != fs.FileMode(0o600) || reloaded != 1 {
				t.Errorf("%v %q, systemd was reloaded %d times", server.Mode(), text, reloaded)
			}
			// A second run has nothing to do, and the server also reads the node's settings.
			again := k3sFound(t, root)
			out.Reset()
			k.plan = k3s.Plan{}
			if err := k.propose(again, vip, c.survey); err != nil || !k.plan.Empty() || again.Server.Get("node-ip") != again.Agent.Get("node-ip") {
				t.Errorf("%v\n%s", err, &out)
			}
		})
	}
}
