package steps

import (
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step/steptest"
	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	"relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

var (
	own  = netip.MustParsePrefix("10.1.0.7/22")
	args = plan.Args{Address: netip.MustParseAddr("10.1.0.250"), Former: []netip.Prefix{netip.MustParsePrefix("10.0.0.250/24")}}
	lan  = network{
		survey: func(string) (detect.Network, error) { return detect.Network{Interface: "eth0", Own: own}, nil },
		has:    func(a netip.Addr) (bool, error) { return a == own.Addr(), nil },
	}
)

// install writes the files of a k3s candidate, and returns a check that they have moved.
func install(h *steptest.Host, nodeIP string, agentArgs ...string) (check func()) {
	files := map[string]string{
		config.DefaultPath:                                      "cluster: home # mine\nnode: pi2\ncandidate:\n  control_plane: {kind: k3s}\n  vip: {address: VIP/BITS, port: 6443}\n",
		"/etc/node.yaml":                                        "node-ip: " + nodeIP + "\n",
		k3s.ConfigFile + ".d/san.yaml":                          "tls-san: [VIP, 10.0.0.25]\n",
		"/etc/systemd/system/k3s.service":                       "ExecStart=k3s server --advertise-address VIP\n",
		"/etc/systemd/system/k3s-agent.service.d/url.conf":      "Environment=K3S_URL=https://VIP:6443\n",
		k3s.DataDir + "/agent/etc/k3s-agent-load-balancer.json": `{"ServerURL": "https://api.lan:6443", "ServerAddresses": ["VIP:6443"]}`,
	}
	for path, text := range files {
		h.Write(path, strings.NewReplacer("VIP", "10.0.0.250", "OWN", "10.0.0.2", "BITS", "24").Replace(text))
	}
	h.Must(os.Symlink("../../node.yaml", h.Root+k3s.ConfigFile))
	cfg, err := config.Parse(strings.NewReader(h.Read(config.DefaultPath)), "")
	h.Must(err)
	h.Config.Candidate = cfg.Candidate
	h.Found.Agent, err = k3s.Read(h.Root, systemd.Exec{Args: append([]string{k3s.Agent}, agentArgs...)})
	h.Must(err)
	return func() {
		for path, text := range files {
			want := strings.NewReplacer("VIP", "10.1.0.250", "OWN", "10.1.0.7", "BITS", "22").Replace(text)
			if got := h.Read(path); got != want {
				h.Errorf("%s has %q, want %q", path, got, want)
			}
		}
	}
}

func marker(h *steptest.Host) plan.Marker {
	m, err := renumber.ReadMarker(h.Config.DataDir)
	h.Must(err)
	return m
}

func TestSteps(t *testing.T) {
	steptest.Test(t, "a repeated write still knows that restarts are due", lan.list, func(h *steptest.Host) {
		check := install(h, "OWN,fd00::2")
		for range 2 {
			h.Step(plan.Write, args, api.JobDone)
			check()
			if m := marker(h); len(m.Files) != 6 {
				h.Errorf("%+v", m)
			}
		}
	})
	steptest.Test(t, "a node-ip in a VPN stays", lan.list, func(h *steptest.Host) {
		check := install(h, "100.64.0.2")
		h.Step(plan.Write, args, api.JobDone)
		check()
	})
	steptest.Test(t, "a setting that was not reached", lan.list, func(h *steptest.Host) {
		install(h, "OWN", "--server=https://10.0.0.250:6443")
		h.Step(plan.Write, args, api.JobFailed, "k3s still has server", "write 10.1.0.250 there")
	})
	steptest.Test(t, "former addresses stay for a host that is off", lan.list, func(h *steptest.Host) {
		without := args
		without.Skipped = []string{"pi4"}
		h.Step(plan.Finish, without, api.JobDone)
		kept := marker(h)
		h.Step(plan.Finish, args, api.JobDone)
		if len(kept.Former) != 1 || marker(h).Address.IsValid() {
			h.Errorf("%+v, then %+v", kept, marker(h))
		}
	})
	steptest.Test(t, "only a running k3s agent restarts", lan.list, func(h *steptest.Host) {
		h.Step(plan.Kubelet, args, api.JobDone)
		h.Units[h.Found.Standby] = systemd.State{Active: "active", Age: time.Minute}
		h.Step(plan.Kubelet, args, api.JobDone)
		if len(h.Log) != 1 || !h.Did("restart k3s-agent") {
			h.Error(h.Log)
		}
	})
	steptest.Test(t, "the Node gets its address before k3s restarts", lan.list, func(h *steptest.Host) {
		h.Units[h.Found.Standby] = systemd.State{Active: "active", Age: time.Minute}
		h.OnNode = func(req api.NodeRequest, state *api.NodeState) error {
			state.Address = netip.MustParseAddr("10.0.0.2")
			if req.Address.IsValid() {
				h.Log = append(h.Log, req.Address.String())
			}
			return nil
		}
		h.Step(plan.Kubelet, args, api.JobDone)
		if len(h.Log) != 2 || h.Log[0] != "10.1.0.7" {
			h.Error(h.Log)
		}
	})
	steptest.Test(t, "the API has to be at the new address", lan.list, func(h *steptest.Host) {
		h.Cluster.VIP = &api.VIP{Address: "10.0.0.250/24"}
		h.Step(plan.Serve, args, api.JobFailed, "does not have 10.1.0.250")
		h.Cluster.VIP.Address = "10.1.0.250/22"
		h.Step(plan.Serve, args, api.JobDone)
	})
}
