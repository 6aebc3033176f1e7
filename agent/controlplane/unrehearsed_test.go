package controlplane

import (
	"net/netip"
	"strings"
	"testing"

	"relevo.dev/relevo/systemd"
)

func TestWhatNoRehearsalTries(t *testing.T) {
	setting := func(text string) func(*k3sHost) {
		return func(h *k3sHost) { h.write("etc/config.yaml.d/10.yaml", text+"\n") }
	}
	unit := func(change func(*systemd.Exec)) func(*k3sHost) {
		return func(h *k3sHost) {
			e := h.units["k3s.service"]
			change(&e)
			h.units["k3s.service"] = e
		}
	}
	listener := func(address string) func(*k3sHost) {
		return func(h *k3sHost) {
			h.cfg.Listeners = func(uint16) []netip.Addr { return []netip.Addr{netip.MustParseAddr(address)} }
		}
	}
	takePort := listener("::")
	t.Setenv("PATH", t.TempDir())
	for name, c := range map[string]struct {
		arrange func(*k3sHost)
		want    string // "" = no finding
		blocks  bool
	}{
		"another board's interface": {setting("flannel-iface: end7"), "flannel-iface is end7, and this host has no such interface", true},
		"an interface of this host": {setting("flannel-iface: lo"), "", false},
		"no flannel":                {setting("flannel-iface: end7\nflannel-backend: none"), "", false},
		"no flannel-conf":           {setting("flannel-conf: /etc/flannel.json"), "/etc/flannel.json, which this host lacks", true},
		"a flannel-conf":            {setting("flannel-conf: /etc/config.yaml"), "", false},
		"hidden from the agent":     {setting("flannel-conf: /root/flannel.json"), "", false},
		"no key for the VPN":        {setting("vpn-auth-file: /etc/vpn"), "vpn-auth-file names /etc/vpn", true},
		"no tailscale":              {setting("vpn-auth: name=tailscale,joinKey=x\nflannel-iface: tailscale0"), "without the program tailscale", false},
		"no runtime":                {setting("container-runtime-endpoint: unix:///run/crio.sock"), "/run/crio.sock, which this host lacks", false},
		"a kubeconfig on a folder":  {setting("write-kubeconfig: /etc"), "that is a directory", true},
		"a kubeconfig in a new one": {setting("write-kubeconfig: /new/config"), "", false},
		"an audit log below a file": {setting("kube-apiserver-arg: [audit-log-path=/agent.env/log]"), "a part of that path is no directory", true},
		"no environment file":       {unit(func(e *systemd.Exec) { e.Needs = []string{"/agent.env", "/etc/k3s.env"} }), "/etc/k3s.env is missing", true},
		"no such user":              {unit(func(e *systemd.Exec) { e.User = "no-such-user" }), "who is not in /etc/passwd", false},
		"the port is taken":         {takePort, "another program listens on port 6443", true},
		"taken at one address":      {listener("10.0.0.1"), "another program listens on port 6443", true},
		"taken at an address that the API leaves alone": {func(h *k3sHost) {
			listener("10.0.0.1")(h)
			h.arg("--bind-address=10.0.0.100")
		}, "", false},
		"the server has the port": {func(h *k3sHost) {
			takePort(h)
			h.state["k3s.service"] = systemd.State{Load: "loaded", Active: "activating"}
		}, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			h := newK3sHost(t)
			h.cfg.Root = h.dir
			h.state["k3s.service"] = systemd.State{Load: "loaded", Active: "inactive"}
			c.arrange(h)
			_, found := NewInspector(h.cfg).Look(t.Context())
			for _, f := range found {
				if c.want != "" && strings.Contains(f.What, c.want) && f.Blocks == c.blocks && f.Do != "" {
					return
				}
			}
			if c.want != "" || len(found) > 0 {
				t.Errorf("found %+v, want %q, which blocks: %v", found, c.want, c.blocks)
			}
		})
	}
}
